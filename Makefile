# Forgeyard: `make help` lists the targets.
SHELL := /bin/sh
# Without data for debuggers each of the many test binaries links a third sooner. Stack traces and profiles need none.
export GOFLAGS := -trimpath -buildvcs=false -gcflags=all=-dwarf=false
# Without inlining, packages compile a quarter sooner. Tests and lint use that, except in the standard library and in the
# compiler of WebAssembly, where tests spend their time. bin/forgeyard is always optimized.
NO_INLINING := GOFLAGS="$(GOFLAGS) '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false -gcflags=github.com/tetratelabs/wazero/...=-dwarf=false"
BIN := bin/forgeyard
TEST_BIN := bin/test/forgeyard
# The minor number is the newest feature version.
VERSION ?= 0.14.0$(addprefix +,$(shell git rev-parse --short=12 HEAD 2>/dev/null))
CHAOS_MINUTES ?= 50
SOAK_MINUTES ?= 60
SEED ?=
# SHARD=2/4 runs the second of four parts of tagged, untagged, raceall or histories.
export SHARD ?=
# FIXED_SEED=n makes the tests of every tier draw the same inputs and faults in each run.
ifneq ($(FIXED_SEED),)
export RAPID_SEED := $(FIXED_SEED)
export FORGEYARD_CHAOS_SEED := $(FIXED_SEED)
endif
HISTORIES ?= 2000
ROWS ?=
FUZZ_TIME ?= 60s
TESTFLAGS ?=
# Many tests wait for timers, so more packages than cores keep the machine busy.
PACKAGES_AT_ONCE ?= $(shell echo $$(($$(nproc) + 2)))
# A test that -run asks for runs in whichever package it is.
packages = $(if $(findstring -run,$(TESTFLAGS)),./...,$$(.ci/packages $(1)))
# Memory is cheaper than the garbage collector, in the compiler, the linker and the linters as in the tests.
LINT := $(NO_INLINING) GOGC=400 GOMEMLIMIT=4GiB
WITHPG := GOGC=400 FORGEYARD_BIN=$(CURDIR)/$(BIN) go run ./testkit/withpg --
WITHPG_AND_TEST_BIN := $(NO_INLINING) GOGC=400 FORGEYARD_BIN=$(CURDIR)/$(TEST_BIN) go run ./testkit/withpg --
# go build touches its output even if nothing has changed, which would discard the cached results of the tests that run it.
built = $(dir $(1)).built
build = go build -p $(PACKAGES_AT_ONCE) -ldflags "-w -X main.version=$(VERSION)" -o $(built) ./cmd/forgeyard && \
	{ cmp -s $(built) $(1) || install $(built) $(1); }
# The detector itself can crash when two threads fire timers of one virtual clock (go.dev/issue/78156), hence
# -cpu 1. It finds races by their missing synchronisation, so it needs no second thread.
RACE := -short -vet=off -race -cpu 1 -p $(PACKAGES_AT_ONCE) -timeout 80m
# In a nightly tier, the tests of one package can take hours on 2 cores. A shard must end within its workflow's job.
NIGHTLY_TIMEOUT := -timeout $(if $(SHARD),80m,4h)
ALL_CASES := -tags e2e $(NIGHTLY_TIMEOUT)

.DEFAULT_GOAL := help
.PHONY: help run demo dogfood test long race racecore raceall racebuild e2e tagged untagged core area ci nightly histories vulncheck hosttest check lint reference bench fuzz chaos soak mutants precommit build testbuild dist postgres git tutorial programs nightlytools labtools

help: ## list the targets
	@grep -hE '^[a-z0-9]+:.*##' $(MAKEFILE_LIST) | awk -F':.*## ' '{printf "  make %-10s %s\n", $$1, $$2}'

run: build postgres git ## start a three-daemon fleet, push an example service to it and follow it until it is live (Ctrl-C stops it)
	@exec $(BIN) dev --example

demo: testbuild postgres git ## kill -9 the leader amid jobs, pushes, a promotion, a deployment and a rollout; the exit code is the verdict
	@$(TEST_BIN) demo

dogfood: build postgres git ## a fleet builds a push of this repository, releases and promotes the binary, and upgrades itself to it under load
	@go run ./testkit/dogfood $(BIN)

build: ## compile bin/forgeyard
	@GOGC=400 $(call build,$(BIN))

testbuild:
	@$(NO_INLINING) GOGC=off GOMEMLIMIT=2GiB $(call build,$(TEST_BIN))

dist: ## archives for Linux and macOS, .deb and .rpm, in bin/dist; TARGETS=linux/amd64 builds one platform, BINARY=FILE packages that binary
	@.ci/dist $(VERSION)

postgres:
	@.ci/ensure-postgres

git:
	@.ci/ensure-program git git

tutorial:
	@.ci/ensure-program curl curl
	@.ci/ensure-program python3 python3

programs: git tutorial
	@echo "These tests need PgBouncer, Chromium, nginx, systemd, Podman, Docker, BusyBox, promtool, axe-core, restic, Redis, crane, ko, MinIO, Gitea and actionlint. What is missing is installed now."
	@.ci/ensure-program pgbouncer pgbouncer + chromium chromium fonts-dejavu-core + certutil libnss3-tools + curl curl \
		+ nginx nginx-light + openssl openssl + systemd-analyze systemd + podman podman + runc runc + slirp4netns slirp4netns \
		+ newuidmap uidmap + /usr/lib/podman/netavark netavark + /usr/lib/podman/aardvark-dns aardvark-dns + dockerd docker.io \
		+ ip iproute2 + iptables iptables + busybox busybox-static + skopeo skopeo + gunicorn gunicorn + rsyslogd rsyslog \
		+ docker-registry docker-registry + /usr/lib/python3/dist-packages/grpc/__init__.py python3-grpcio + restic restic + age age \
		+ zstd zstd + jq jq + strace strace + redis-cli redis-tools + sqlite3 sqlite3 + /usr/share/i18n/locales/en_US locales \
		+ "$$(set -- /usr/share/postgresql/*/extension/postgis.control; echo "$$1")" postgresql-postgis postgresql-postgis-scripts
	@.ci/ensure-conda restic restic also
	@.ci/ensure-conda pg_restore 'postgresql>=17' also
	@.ci/ensure-conda crane crane
	@.ci/ensure-conda ko ko
	@.ci/ensure-promtool
	@.ci/ensure-axe
	@.ci/ensure-conda minio minio-server
	@.ci/ensure-conda gitea gitea
	@.ci/ensure-conda actionlint actionlint

nightlytools:
	@.ci/ensure-program lintian lintian + rpm rpm + ruby ruby + python3 python3 + node nodejs + javac default-jdk-headless + php php-cli \
		+ /usr/lib/python3/dist-packages/dj_database_url.py python3-dj-database-url python3-django python3-psycopg2

labtools:
	@.ci/ensure-program debootstrap debootstrap + ip iproute2 + openssl openssl + pgrep procps + haproxy haproxy + mke2fs e2fsprogs \
		+ qemu-system-x86_64 qemu-system-x86 + qemu-system-aarch64 qemu-system-arm + mmdebstrap mmdebstrap + depmod kmod \
		+ chromium chromium fonts-dejavu-core
	@.ci/ensure-conda gitea gitea
	@.ci/ensure-conda minio minio-server

test: testbuild postgres git tutorial ## the README's promises, the quick tests of the core, and the tutorial; needs neither root nor Git history
	FORGEYARD_TEST_TIER=test $(WITHPG_AND_TEST_BIN) go test -short -vet=off -p $(PACKAGES_AT_ONCE) -timeout 20m $(TESTFLAGS) $(call packages,test)

long: testbuild postgres git ## the tests in one process that test leaves out, with a sample of their cases
	$(WITHPG_AND_TEST_BIN) .ci/selected long -short -p $(PACKAGES_AT_ONCE) $(TESTFLAGS)

race: testbuild postgres git ## the race detector on the concurrent packages and the quick fleets; needs no root
	FORGEYARD_TEST_TIER=test $(WITHPG_AND_TEST_BIN) go test $(RACE) $(TESTFLAGS) $(call packages,race)

# ci runs the detector on actors, cluster and transport, and nightly on all tests in one process.
raceall: RACE += $(NIGHTLY_TIMEOUT)
racecore raceall: testbuild postgres git
	$(WITHPG_AND_TEST_BIN) .ci/selected $@ $(RACE) $(TESTFLAGS)

# racebuild fills the build cache for racecore.
racebuild:
	@$(NO_INLINING) GOGC=400 go list -race -export -test -deps $$(.ci/packages racecore) >/dev/null

e2e: build postgres programs nightlytools ## real processes, servers, a browser, released builds, and all cases of all tests but the histories; installs programs, which needs root or sudo
ifeq ($(findstring -run,$(TESTFLAGS)),)
	@.ci/tiers --keep-going tagged untagged
else
	$(NO_INLINING) $(WITHPG) go test -vet=off $(ALL_CASES) -p 2 $(TESTFLAGS) ./...
endif

# The two halves of e2e. The jobs of real processes have a low priority, and time out on a busy machine. So those tests
# run only two packages at a time.
tagged: PACKAGES_AT_ONCE := 2
tagged untagged: build postgres programs nightlytools
	$(NO_INLINING) $(WITHPG) .ci/selected $@ $(ALL_CASES) -p $(PACKAGES_AT_ONCE) $(TESTFLAGS)

core: testbuild postgres programs ## the part of e2e with real processes that ci runs (.ci/core-tests)
	FORGEYARD_TEST_TIER=core $(WITHPG_AND_TEST_BIN) .ci/selected core -tags e2e -p 2 $(TESTFLAGS)

area: ## all tests of an area, such as AREA=services or AREA="recovery cli", including the nightly ones; installs what e2e does
	@.ci/packages area $(AREA) >/dev/null
	@$(MAKE) --no-print-directory build postgres programs nightlytools
	$(NO_INLINING) $(WITHPG) .ci/selected "area $(AREA)" $(ALL_CASES) -p 2 $(TESTFLAGS)

# Tests with real processes often wait, so work without deadlines runs beside them, at the lowest priority.
ci: ## what continuous integration runs, up to the first failure: lint, test, long, core, demo, and the race detector on the core packages
	@.ci/tiers lint test long core+racebuild demo racecore

# .ci/tiers explains this notation, and .github/workflows/nightly.yml runs the same jobs. The histories and the race
# detector use one core for each package, so two of their shards run at once.
PARTS ?= soak+lint demo tagged:1/3 tagged:2/3 tagged:3/3 untagged:1/2,untagged:2/2 \
	raceall:1/4,raceall:2/4 raceall:3/4,raceall:4/4 histories:1/4,histories:2/4 histories:3/4,histories:4/4
# Jobs that run at once must not both build or install what they need.
comma := ,
nightly: SOAK_MINUTES = 20
nightly: $(if $(findstring $(comma),$(PARTS)),build testbuild postgres programs nightlytools)
nightly: ## every test except those of hosttest, chaos and mutants; it skips the jobs that have passed at this commit, unless FRESH=1; PARTS=tagged:2/3 runs one job
	@SOAK_MINUTES=$(SOAK_MINUTES) TESTFLAGS="-count=1 $$TESTFLAGS" .ci/tiers --keep-going --resume $(PARTS)

histories: testbuild postgres git ## HISTORIES random histories of servers, and a fifth as many of an environment; SEED=n repeats those of a run
	$(WITHPG_AND_TEST_BIN) .ci/histories $(HISTORIES) $(or $(SEED),$(FIXED_SEED))

vulncheck: ## known vulnerabilities that the binary can reach, in Go and in its modules; needs the internet
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(VULNFLAGS) ./cmd/forgeyard

hosttest: build postgres labtools ## follow the manual on hosts with Debian 13, one of them under QEMU (alone: TESTFLAGS='-run Kernel'); resumes as nightly does; needs root
	FORGEYARD_BIN=$(CURDIR)/$(BIN) .ci/hosttest $(TESTFLAGS)

check: testbuild postgres git ## tests and lint of what differs from BASE (default: HEAD, or the last commit), and of what imports it; the former also under the race detector
	@RACE="$(RACE)" $(WITHPG_AND_TEST_BIN) .ci/check $(BASE)

lint: ## gofmt, vet, staticcheck, shellcheck, the mutants' patches, and the Go API against the previous release; then the growth since that
	@$(LINT) .ci/lint ./...
	$(LINT) go vet ./fsm # the only package with a file that the tag chaos excludes
	$(LINT) go test -count=1 -run '^TestEveryMutationPatchAppliesToTheCurrentCode$$' ./testkit/mutants
	cd testkit/peers && $(LINT) go vet ./...
	$(LINT) .ci/apidiff
	-@$(MAKE) --no-print-directory testbuild && $(LINT) .ci/growth $(TEST_BIN)

reference: ## rewrite docs/reference from the code: commands, settings, error codes, metrics and schemas
	UPDATE_GOLDEN=1 go test -count=1 -run "TestGeneratedReferencePagesAreUpToDate|TestGeneratedJSONSchemasAreUpToDate" ./testkit/suites/manual

bench: build postgres programs labtools ## the benchmarks, ending in one table (never asserted); ROWS="short-jobs idle" runs only those
	@.ci/bench --check $(ROWS)
	@.ci/ensure-conda rclone rclone
	@.ci/ensure-conda caddy caddy
	@.ci/ensure-conda litestream litestream also
	@.ci/ensure-program pgbackrest pgbackrest
	$(WITHPG) .ci/bench $(ROWS)

fuzz: ## every fuzz target for FUZZ_TIME each
	@.ci/fuzz $(FUZZ_TIME)

chaos: build postgres ## faults by seed for CHAOS_MINUTES in all; SEED=n replays one seed 50 times, and draws the rest by it
	@$(WITHPG) .ci/chaos $(CHAOS_MINUTES) $(SEED)

soak: build postgres ## a fleet with few faults for SOAK_MINUTES: what its processes hold must stay flat
	@FORGEYARD_BIN=$(CURDIR)/$(BIN) .ci/soak $(SOAK_MINUTES)

mutants: postgres ## plants each fault of testkit/mutants and fails unless its test catches it
	@$(NO_INLINING) GOGC=400 go run ./testkit/withpg -- go run ./testkit/mutants/kill

precommit: lint test ## what to run before a commit
