# Runs the parts of make nightly, make chaos, make mutants and govulncheck each night, and before each release.
# To repeat one job on your own machine: make nightly PARTS=tagged:2/3 FIXED_SEED=1
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      seed:
        description: The seed of all random inputs and faults. Without it, each run draws new ones.
        type: string
        required: false
permissions:
  contents: read
jobs:
  tests:
    name: ${{ matrix.part }} ${{ matrix.shard }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {part: lint, shard: 1/1}
          - {part: tagged, shard: 1/3}
          - {part: tagged, shard: 2/3}
          - {part: tagged, shard: 3/3}
          - {part: untagged, shard: 1/2}
          - {part: untagged, shard: 2/2}
          - {part: raceall, shard: 1/4}
          - {part: raceall, shard: 2/4}
          - {part: raceall, shard: 3/4}
          - {part: raceall, shard: 4/4}
          - {part: demo, shard: 1/1}
          - {part: histories, shard: 1/4}
          - {part: histories, shard: 2/4}
          - {part: histories, shard: 3/4}
          - {part: histories, shard: 4/4}
          - {part: soak, shard: 1/1}
          - {part: chaos, shard: 1/1}
          - {part: mutants, shard: 1/1}
    runs-on: ubuntu-24.04
    timeout-minutes: 110
    # The tests install Debian's packages, and create namespaces as root. Their containers cannot be stored on overlayfs,
    # and get no limits below a cgroup that has processes, as the root of a private cgroup namespace does.
    container:
      image: debian:12
      options: --privileged --cgroupns host --init --shm-size 2g --volume /tmp --volume /var/tmp --volume /var/lib/containers
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends build-essential bzip2 ca-certificates curl git iproute2 libatomic1 procps rsyslog sudo
      # The runner's AppArmor applies in a privileged container too. It confines rsyslogd by its path, and rootless containers by a setting.
      - run: |
          mv /usr/sbin/rsyslogd /usr/local/sbin && ln -s /usr/local/sbin/rsyslogd /usr/sbin
          sysctl -e -w kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0   # the tests of upgrades build the released commits
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true   # the newest patch has the security fixes
          cache: false   # no result may come from an earlier run
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - env:
          PARTS: ${{ matrix.part }}
          SHARD: ${{ matrix.shard }}
          FIXED_SEED: ${{ inputs.seed }}
        run: env -u GITHUB_SHA make nightly   # ship would record that commit in the tests' releases
  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true   # the newest patch has the security fixes
      - run: make vulncheck
