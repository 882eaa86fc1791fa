# Runs what a change must pass, on a public host. `.ci/run` installs the clients and servers that the tests need.
name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/millstream
            ~/.cargo/registry
          key: millstream-${{ hashFiles('Cargo.lock', 'crates/e2e/clients/**') }}-${{ github.run_id }}
          restore-keys: millstream-${{ hashFiles('Cargo.lock', 'crates/e2e/clients/**') }}-
      - run: .ci/run --install

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo run --locked -- demo
