// This file contains the interface between the health checks (forgeyard cluster doctor) and the sender of notifications.

package diagnosis

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/health"
)

// Alarms are the findings about the fleet itself that must be reported to users. A code and a subject identify a
// finding.
type Alarms struct {
	Active []health.Finding
	// Ended reports whether an earlier finding is known to be resolved. Its absence from Active does not
	// prove that: its node may not have answered, or a finding about its root cause may have replaced it.
	Ended func(health.Finding) bool
}

// AlarmSource runs a daemon's health checks. Both methods return within about two seconds.
type AlarmSource interface {
	// Alarms runs every check.
	Alarms(context.Context) Alarms
	// Outage returns at most one finding: the reason why the fleet cannot send the notifications that it has stored. The result named "ours" is true if this
	// daemon is the one that should report it.
	Outage(context.Context) (alarms Alarms, ours bool)
}
