//go:build e2e

// This file tests paused processes, actor panics and failing disks.

package faults

import (
	"testing"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestFleetSurvivesPausesActorCrashesAndAFailedDisk(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{Env: []string{fleet.CheapJobs}})
	stop := w.Traffic(t)
	scenario.PauseOwner(t, w)
	for _, kind := range scenario.Kinds() {
		scenario.CrashActor(t, w, kind)
	}
	scenario.CrashRoot(t, w)
	scenario.FailDisk(t, w, scenario.RefusedSync())
	stop()
	w.Settle(t, 100)
}
