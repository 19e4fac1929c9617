//go:build e2e

// The contract also runs in buckets that are far away or have a vendor's limits.

package artifact

import "time"

func init() {
	vendors = map[string]func() interceptor{
		"200 ms":             func() interceptor { return delayed(200 * time.Millisecond) },
		"no conditions":      func() interceptor { return withoutConditions },
		"one write a second": oneWriteASecond,
	}
}
