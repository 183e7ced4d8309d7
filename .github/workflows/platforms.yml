name: Platforms

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: cluster-tests/run
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: test-logs-arm64
          path: target/test-logs

  # A release packs this binary, so it is built without a cache.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: MAINSTAY_COMMIT=$(git rev-parse --short HEAD) cargo build --locked --release
      - run: cluster-tests/runner/try-dev target/release/mainstay
      - uses: actions/upload-artifact@v6
        with:
          name: binary-macos
          path: target/release/mainstay
          if-no-files-found: error
          retention-days: 7
