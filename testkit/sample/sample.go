// Package sample lets a test with many costly cases run some of them under -short, as make test and make race do.
// make e2e runs all cases of every test that calls it.
package sample

import (
	"flag"
	"os"
	"testing"
)

// Long marks a test that takes seconds. make test leaves it out, unless -run asks
// for it, to end within its eight minutes on a fresh machine. make race and make check run it.
func Long(t *testing.T) {
	if os.Getenv("FORGEYARD_TEST_QUICK") != "" && flag.Lookup("test.run").Value.String() == "" {
		t.Skip("a long test; make race runs it")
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

// Of returns all cases, or under -short only the first.
func Of[T any](cases ...T) []T {
	if testing.Short() {
		return cases[:min(1, len(cases))]
	}
	return cases
}

// Count returns all, or under -short only some.
func Count(some, all int) int {
	if testing.Short() {
		return some
	}
	return all
}
