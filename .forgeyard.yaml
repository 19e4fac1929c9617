# Forgeyard's own build. `make dogfood` pushes this repository to a fleet, which then upgrades itself to the release.
x-go-caches: &go-caches [~/.cache/go-build, ~/go/pkg/mod]

jobs:
  test:
    only: {events: [pull_request]}
    cache: *go-caches
    run: make test
    timeout: 30m
  build:
    cache: *go-caches
    run: go build -trimpath -buildvcs=false -ldflags "-w -X main.version=$FORGEYARD_VERSION" -o forgeyard ./cmd/forgeyard
    outputs: [{name: binary, path: forgeyard}]
    timeout: 20m
  smoke:
    needs: [build]
    run: ./forgeyard version | grep -F "$FORGEYARD_VERSION"
    timeout: 1m

release:
  - {project: forgeyard, files: [build/binary], only: {branches: [main]}, promote: stable}
