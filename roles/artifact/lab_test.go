//go:build e2e

// This file runs the store's contract tests against buckets that are far away or have a vendor's limits.

package artifact

import "time"

func init() {
	vendors = map[string]func() interceptor{
		"200 ms":             func() interceptor { return delayed(200 * time.Millisecond) },
		"no conditions":      func() interceptor { return withoutConditions },
		"one write a second": oneWriteASecond,
	}
}
