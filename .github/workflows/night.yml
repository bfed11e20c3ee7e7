# The long tier, and the advisories about the dependencies. Both can fail without a new commit.
name: night
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [advisories, install, tests, seeds, timing, clusters]
    runs-on: ubuntu-latest
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - uses: actions/setup-go@4a3601121dd01d1626a1e23e37211e3254c1c06c # v6.4.0
        with: { go-version: "1.27" }
      # The tests with sshd and the lab need root. The runner has conda.
      - run: sudo --preserve-env env "PATH=$PATH:$CONDA/bin" "HOME=$HOME" tests/scripts/long.sh "$PART"
        env:
          PART: ${{ matrix.part }}
