//go:build e2e

// This file stops daemons under load: with SIGKILL, and with SIGTERM while the artifact store hangs.

package faults

import (
	"testing"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// leasesBeforeKill is how many leases must be granted before a daemon is killed. Less traffic would prove nothing.
const leasesBeforeKill = 500

func TestJobsContinueWhenTheLeaderIsKilled(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Agents: 4, Slots: 8, Env: []string{fleet.CheapJobs}})
	stop := w.Traffic(t)
	for range 3 {
		scenario.KillOwner(t, w, leasesBeforeKill)
	}
	t.Run("DaemonEndsThoughItsStoreHangs", func(t *testing.T) { scenario.StopOnHungStore(t, w) })
	stop()
	w.Settle(t, 3*leasesBeforeKill)
}
