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
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - run: rustup toolchain install 1.100 --component clippy,rustfmt && rustup default 1.100
      - name: Style, types and tests
        run: .ci/run --skip-missing
