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
	// Ended reports whether an earlier finding is known to be resolved. A finding can be missing from Active without being
	// resolved. The affected node may not have answered, or the finding may have been replaced by one about the root cause.
	Ended func(health.Finding) bool
}

// AlarmSource runs a daemon's health checks. Both methods return within about two seconds.
type AlarmSource interface {
	// Alarms runs every check.
	Alarms(context.Context) Alarms
	// Outage returns a finding if an outage keeps the fleet from sending its queued notifications. It
	// returns at most one. `ours` is true if this daemon, rather than another, should report it.
	Outage(context.Context) (alarms Alarms, ours bool)
}
