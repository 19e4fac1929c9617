// Package allocations measures how much memory a function allocates.
package allocations

import (
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
)

// Of returns the bytes that the process allocates while f runs.
//
// It skips the test under the race detector, whose figures say nothing about the product. For example, a sync.Pool
// then drops a quarter of its items, so that regular expressions allocate their buffers again and again.
func Of(t testing.TB, f func()) int {
	t.Helper()
	build, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector changes what is allocated")
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}
