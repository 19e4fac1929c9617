// Package sample lets `make test` and `make race` run only some cases of expensive tests. `make e2e` runs all of their cases.
// It selects the tests that call Costly, Of, Count or Reaching, directly or through a test helper in the same package.
package sample

import (
	"flag"
	"os"
	"testing"

	"github.com/forgeyard/forgeyard/testkit/internal/tier"
)

// currentTier returns the test tier, which decides which tests are skipped. It returns "" if the -run
// flag is set, so that explicitly selected tests always run.
func currentTier() tier.Tier {
	if flag.Lookup("test.run").Value.String() != "" {
		return ""
	}
	return tier.Current()
}

// Long marks a test that takes seconds. make test skips it, in order to finish within ten minutes on a fresh machine.
func Long(t *testing.T) {
	if currentTier() == tier.Test {
		t.Skip("a long test; make race runs it")
	}
}

// Costly marks a long test that `make race` also skips, because the race detector triples its cost. Use it
// if other tests already run the same goroutines under the detector, or if the test has only one goroutine.
func Costly(t *testing.T) {
	if current := currentTier(); current == tier.Test || current == tier.Race {
		t.Skip("a costly test; make costly runs it")
	}
}

// Unavailable ends a test that needs root or a program which this machine lacks. The test is skipped, except under
// CI=true, where it fails, so that continuous integration cannot pass without it.
func Unavailable(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatal(why)
	}
	t.Skip(why)
}

// Of returns all cases, or only the first one under -short.
func Of[T any](cases ...T) []T {
	if testing.Short() {
		return cases[:min(1, len(cases))]
	}
	return cases
}

// Count returns its first argument under `go test -short`, and its second otherwise.
func Count(some, all int) int {
	if testing.Short() {
		return some
	}
	return all
}
