// This file lets a test harness shorten the leases of real processes.

package daemon

import (
	"fmt"
	"time"
)

// leaseEnv overrides the lease duration of one minute with a value such as "15s". The heartbeat interval shrinks with
// it, but an agent's safety margin before its deadline does not. All daemons of a fleet must use the same value. It is
// meant only for test harnesses, so it is not a configuration setting.
const leaseEnv = "FORGEYARD_LEASE_TTL"

// shortestLease is the minimum lease duration that can be configured. It must exceed the agent's safety margin of 5 s, to leave time for work.
const shortestLease = 10 * time.Second

// leaseTTL parses the value of leaseEnv. For an empty value it returns 0, which selects the default.
func leaseTTL(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	ttl, err := time.ParseDuration(text)
	if err != nil || ttl < shortestLease {
		return 0, fmt.Errorf("%s: %q is not a duration of at least %s", leaseEnv, text, shortestLease)
	}
	return ttl, nil
}
