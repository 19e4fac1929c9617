// Package sample lets a test with many costly cases run some of them under -short, as make test and make race do.
// make e2e runs all cases of every test that calls it.
package sample

import "testing"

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
