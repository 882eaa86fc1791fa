# Runs what a change must pass, on a public host: the lints, and all of `cargo xtask test --full` in shards.
name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - run: cargo xtask lint

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/millstream
            ~/.cargo/registry
            target
          key: millstream-${{ hashFiles('Cargo.lock', 'patches/**', 'tests/clients/**') }}-${{ github.run_id }}
          restore-keys: millstream-${{ hashFiles('Cargo.lock', 'patches/**', 'tests/clients/**') }}-
      # DataFusion depends on the patches, so their new times would make cargo compile it again.
      - run: touch -t 202001010000 patches/*/src/*
      - run: cargo xtask test --install --full --shard ${{ matrix.shard }}/${{ strategy.job-total }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.shard }}
          path: |
            /tmp/millstream-job-*/output.txt
            /tmp/millstream-job-*/*/*.log

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo run --locked -- demo
