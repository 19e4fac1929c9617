# Runs the quick tests, the linters and the race detector. nightly.yml runs the other tests.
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
        target: [test, lint, race]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0   # lint compares the exported API with the released commits
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: oldstable   # the older of the two versions that get security fixes, in its newest patch
      - run: make ${{ matrix.target }}
