// Package faults runs scenarios that need real processes, each once: killed, paused, partitioned, disconnected from PostgreSQL, crashed from within.
//
// Every scenario asserts what a user sees (rows, exit codes, answers) and the order in the daemons' traces. Time limits are
// asserted only at five times their documented value; the benchmarks measure the actual times.
package faults
