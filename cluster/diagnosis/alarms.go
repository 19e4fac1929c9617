// This file contains the interface between doctor and the sender of notifications.

package diagnosis

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/health"
)

// Alarms are the findings about the fleet itself that must be reported to users. A code and a subject identify a
// finding.
type Alarms struct {
	Active []health.Finding
	// Ended reports whether an earlier finding that is not in Active is known to have ended. A finding can also be missing
	// because its node did not answer, or because another finding is its cause.
	Ended func(health.Finding) bool
}

// AlarmSource is a daemon's doctor. Both methods return within about two seconds.
type AlarmSource interface {
	// Alarms runs every check.
	Alarms(context.Context) Alarms
	// Outage returns at most one finding: the reason why the fleet cannot send stored notifications. The result ours says
	// whether this daemon should report it.
	Outage(context.Context) (alarms Alarms, ours bool)
}
