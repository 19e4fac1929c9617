//go:build e2e

// This file tests network partitions between daemons.

package faults

import (
	"testing"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestFleetRecoversFromAnIsolatedLeaderAndALostQuorum(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Env: []string{fleet.CheapJobs}, Namespaces: true})
	stop := w.Traffic(t)
	scenario.IsolateOwner(t, w)
	stop()
	scenario.LoseQuorum(t, w, 4)
	w.Settle(t, 50)
}
