# Runs `cargo test` on each platform, and checks the dependencies against RustSec's advisories.
name: push

on:
  push:
    branches: ["**"]
  # Advisories also appear while nothing is pushed.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  test:
    if: github.event_name == 'push'
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Test
        run: cargo test --locked --no-fail-fast
      - name: Test with real processes
        if: ${{ !cancelled() }}
        run: cargo test --locked --test system

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          source tests/environment.sh
          cargo install --locked --debug cargo-deny --version "$CARGO_DENY_VERSION"
      - name: Check the workspace, and the lock file of `cargo install`
        run: |
          for manifest in Cargo.toml deploy/cargo/Cargo.toml; do
            cargo deny --locked --manifest-path "$manifest" \
              check --config "$PWD/deny.toml" advisories
          done
