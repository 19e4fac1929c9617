# Every job starts with an empty home, so Go's cache needs a place that lasts.
x-go: &go
  GOCACHE: /tmp/hello-go-cache

jobs:
  test:
    env: *go
    run: go test -trimpath -vet=off ./...
  build:
    needs: [test]
    env: *go
    run: go build -trimpath -ldflags "-X main.version=$FORGEYARD_VERSION" -o dist/hello . && cp service.yaml dist/
    outputs: [{name: app, path: dist}]

release:
  - {project: hello, files: [build/app], only: {branches: [main]}, promote: stable}
