//go:build e2e

// This file runs the tests with conda-forge's PostgreSQL too.

package revert

func init() { triesNewest = true }
