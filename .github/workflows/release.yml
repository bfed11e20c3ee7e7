# Tests a tag such as v0.11.0, builds its packages, and publishes them with checksums and attestations.
# `packaging/README.md` describes the commands.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/ci.yml
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: PATH=$PATH:$CONDA/bin tests/scripts/long.sh advisories
  notes:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: packaging/notes.sh "${GITHUB_REF_NAME#v}" < CHANGELOG.md > notes.md
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: notes
          path: notes.md
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: rustup update stable
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y musl-tools rpm busybox-static
      - run: packaging/program.sh target/kup
      - name: Compare the version with the tag
        run: test "$(target/kup --version)" = "kup ${GITHUB_REF_NAME#v}"
      # The full check runs only on Linux for x86-64.
      - name: Test the built-in playbooks with this binary
        run: target/kup test playbooks/tests
      - name: Name the packages after this machine
        run: |
          mkdir target/packages
          echo "PACKAGE=target/packages/kup-$(uname -s)-$(uname -m)" >> "$GITHUB_ENV"
      - run: packaging/archive.sh target/kup "$PACKAGE.tar.gz"
      - if: runner.os == 'Linux'
        run: |
          packaging/deb.sh target/kup "$PACKAGE.deb"
          packaging/rpm.sh target/kup "$PACKAGE.rpm"
          packaging/image.py target/kup "$PACKAGE-image.tar"
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ matrix.runner }}
          path: target/packages
  publish:
    needs: [test, advisories, notes, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          path: packages
          merge-multiple: true
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3
        with:
          subject-path: packages/kup-*
      - working-directory: packages
        run: |
          sha256sum kup-* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file notes.md kup-* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
