# Runs the checks on each pull request. The recordings are not public, so the tests that need them are skipped.
# This workflow has not been run yet.
name: checks

on:
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # The runner has Rust, so a failed build of the accelerator must not merely skip its tests.
      MARKET_RELAY_NEEDS_ACCELERATOR: "1"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - name: Style, types and tests
        run: .ci/run --skip-missing
