# The full check, and the check with the oldest Rust that kup supports. A release calls this workflow too.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  oldest-rust:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: tests/scripts/oldest-rust.sh
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - uses: actions/cache@cdf6c1fa76f9f475f3d7449005a359c84ca0f306 # v5.0.3
        with:
          path: |
            ~/.cache/kup
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/scripts/get-tools.sh') }}
          restore-keys: ${{ runner.os }}-
      # The tests with sshd and sudo need root. The runner has conda.
      - run: sudo --preserve-env env "PATH=$PATH:$CONDA/bin" "HOME=$HOME" .ci/run
      - run: sudo chown -R "$USER" ~/.cache/kup target
