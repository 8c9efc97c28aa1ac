# Builds the wheels for x86-64 and ARM, and installs them on both. This workflow has not been run yet.
name: wheels

on:
  workflow_dispatch:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - name: The platform and the SDK
        run: make dist CARGO=none
      - name: The accelerator, for glibc 2.17 and later
        run: |
          rustup default 1.100
          rustup target add aarch64-unknown-linux-gnu
          build/tools/bin/uv pip install --python build/tools/bin/python --constraint requirements.lock maturin ziglang
          sh accelerator/wheel.sh build/tools/bin
          cp accelerator/dist/*x86_64*.whl accelerator/dist/*aarch64*.whl dist/
      - uses: actions/upload-artifact@v4
        with:
          name: wheels
          path: dist/*.whl

  install:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: wheels
          path: dist
      - uses: actions/setup-python@v5
        with:
          python-version: "3.14"
      - name: Install, and fetch bars from the simulated exchange
        run: |
          python3 -m venv venv
          venv/bin/pip install --find-links dist "$(ls dist/market_relay-*.whl)[tested,accelerator]"
          venv/bin/relay up --once --event-log embedded
