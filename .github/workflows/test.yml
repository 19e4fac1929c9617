# Runs the tests in one process, the linters and the race detector. nightly.yml runs the other tests.
name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [test, long, lint, race]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0   # lint compares the exported API with the released commits
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true   # the newest patch has the security fixes
      - run: env -u CI make ${{ matrix.target }}   # the few tests that need root are left to nightly.yml
