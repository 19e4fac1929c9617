// This file tests that the table shows which goals were met, and only figures that were measured.

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTableShowsWhichGoalsWereMet(t *testing.T) {
	results, err := read(strings.NewReader("BenchmarkA/x\n    a_test.go:1: 5 rounds\nBenchmarkA/x-2   \t 1\t 9382 jobs/s\t 0.5100 x-river\nBenchmarkB \t 1\t 12.34 ms\nPASS\n"))
	require.NoError(t, err)
	var out strings.Builder
	require.NoError(t, write(&out, []row{
		{"rate", metric{"A/x", "jobs/s"}, "/s", goal{}},
		{"ratio", metric{"A/x", "x-river"}, "x", goal{least: 1.2}},
		{"time", metric{"B", "ms"}, " ms", goal{most: 40}},
		{"absent", metric{"C", "ms"}, " ms", goal{most: 10}},
	}, results))
	require.Equal(t, ""+
		"figure  measured      goal\n"+
		"rate    9382/s        \n"+
		"ratio   0.51x         ≥ 1.2x  missed\n"+
		"time    12.3 ms       ≤ 40 ms  met\n"+
		"absent  not measured  ≤ 10 ms\n", out.String())
}

func TestRatioIsComputedOnlyIfBothResultsExist(t *testing.T) {
	results := map[metric]float64{{"FirstCommand", "p50-ms"}: 10, {"Nomad/FirstCommand", "p50-ms"}: 400, {"ShortJobs", "jobs/s"}: 200}
	compare(results)
	require.EqualValues(t, 40, results[metric{"FirstCommand", "x-nomad"}])
	require.NotContains(t, results, metric{"ShortJobs", "x-nomad"})
}
