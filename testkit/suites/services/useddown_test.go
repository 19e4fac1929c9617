// This file tests that the status and the reason of a failed rollout mention a dependency (`uses`) that is down.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestFailedRolloutNamesItsUnavailableDependency(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const used, crashes = "shop/db", "run: [serve, exit-at-start]" + probed
		const stopped = "it uses shop/db, which is stopped; see: forgeyard env status shop/db"
		operator := &pipeline{w: w, admin: true}
		w.takeLabel(w.Hosts[1])
		w.takeLabel(w.Hosts[2])
		w.set(func(s *model.Settings) { s.Name, s.Hosts, s.Listen = used, []string{rollouts.Label}, "127.0.0.1:5432" })
		w.set(func(s *model.Settings) { s.Uses = map[string]string{"db": used} })
		operator.exits(0, "live", "env", "deploy", used, w.release(good), "--wait")
		operator.exits(0, passed, w.shipping(good)...)
		require.NotContains(t, operator.exits(1, "reverted", w.shipping(crashes)...), used)

		require.NotContains(t, operator.exits(0, "live", "env", "status", production), "it uses")

		operator.exits(0, "stop", "env", "stop", used, "--yes", "--wait")
		require.Contains(t, operator.exits(0, stopped, "env", "status", production), "live, dependency down")
		operator.exits(1, stopped, w.shipping(crashes)...)
		require.Contains(t, w.try(crashes, model.Reverted).Receipt.Reason, stopped)
		t.Log("so does a failure during the watch")
		operator.exits(1, stopped, w.shipping(diesLate)...)
	})
}
