// This file finds the test run's server in the environment, or starts a private one.

package pgtest

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// Env names the environment variable by which testkit/withpg shares its server
// with every test process: "<socket directory>:<port>".
const Env = "FORGEYARD_TEST_PG"

// shared returns the PostgreSQL server of this test run. If this process started the server, a watcher process removes it and
// its directory when this process exits. That needs no goroutine, so leak checks are unaffected.
var shared = sync.OnceValues(func() (server, error) {
	// The server's directory differs in each run. Unlike os.Getenv, syscall.Getenv keeps it out of the key under which go test caches results.
	if v, _ := syscall.Getenv(Env); v != "" {
		return parse(v)
	}
	dir, err := os.MkdirTemp("/tmp", "fypgtest")
	if err != nil {
		return server{}, fmt.Errorf("server directory: %w", err)
	}
	s, err := postgres.Start(context.Background(), postgres.Options{Dir: dir, Remove: true})
	if err != nil {
		return server{}, err
	}
	return server{host: s.Host(), port: s.Port(), own: s}, nil
})

func parse(v string) (server, error) {
	i := strings.LastIndexByte(v, ':')
	if i < 1 {
		return server{}, fmt.Errorf("%s=%q is not <socket directory>:<port>", Env, v)
	}
	port, err := strconv.Atoi(v[i+1:])
	if err != nil {
		return server{}, fmt.Errorf("%s=%q: %w", Env, v, err)
	}
	return server{host: v[:i], port: port}, nil
}
