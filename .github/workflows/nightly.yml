# Runs `cargo xtask test --all` and the end-to-end tests with random pauses, and checks the dependencies for advisories.
name: nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories

  # A hosted job ends after 6 hours, so the steps are divided between jobs.
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    steps:
      - uses: actions/checkout@v4
        with:
          # `all-upgrade` builds an earlier release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/set-up
      - run: cargo xtask test --install --all --skip all-fuzz all-mutants --shard ${{ matrix.shard }}/${{ strategy.job-total }}

  # Each run has three new seeds. A repeated run keeps them, and the job's name shows its seed.
  pauses:
    name: pauses with seed ${{ github.run_number }}${{ matrix.digit }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        digit: [1, 2, 3]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - run: cargo xtask test --install --full
        env:
          MILLSTREAM_PAUSE_SEED: ${{ github.run_number }}${{ matrix.digit }}

  # The two steps that the shards skip have builds of their own.
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - run: cargo xtask fuzz --seconds 600
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: |
            target/fuzz/broken
            target/fuzz/*.log

  mutants:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/set-up
      - run: cargo xtask mutants
