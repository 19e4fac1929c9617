// Package sample lets the quicker tiers skip long tests, and run only some cases of expensive ones. `make e2e` runs all of them.
package sample

import (
	"flag"
	"os"
	"testing"

	"github.com/forgeyard/forgeyard/testkit/internal/tier"
)

// Long marks a test that takes seconds. `make test` and `make race` skip it unless the flag -run selects it, and `make long` runs it.
// Call it in the test function itself, because `make long` does not look into helpers.
func Long(t *testing.T) {
	selected := flag.Lookup("test.run").Value.String() != ""
	if tier.Current() == tier.Test && !selected {
		t.Skip("a long test; make long runs it")
	}
}

// Unavailable ends a test that needs root or a program which this machine lacks. The test is skipped, except under CI=true, where it fails, so
// that continuous integration cannot pass without it. `make test` and `make race` need no root, so they always skip it.
func Unavailable(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("CI") == "true" && tier.Current() != tier.Test {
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
