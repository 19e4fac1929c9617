// This file tests that `forgeyard cluster whatif` correctly predicts the effect of losing each machine.

package services

import (
	"cmp"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// Each daemon's machine is also a host. The first machine runs the database. The application runs on the second machine, and on a host that has no daemon.
func TestWhatIfPredictsTheEffectOfLosingEachMachine(t *testing.T) {
	sample.Long(t)
	const application = "shop/web"
	inWorld(t, 3, func(t *testing.T, w *world) {
		var machines []*hosttest.Host
		for _, n := range w.Nodes {
			machines = append(machines, w.StartHost(n.Name))
		}
		machines = append(machines, w.Hosts[0])
		w.awaitPresent(6)
		for i, label := range []string{"db", "web", "idle", "web"} {
			w.label(machines[i].Name, model.LabelRequest{Add: []string{label}})
		}
		w.set(func(s *model.Settings) { s.Hosts, s.Listen = []string{"db"}, "private:5432" })
		w.try(good+"\nvolumes: {rows: rows}", model.Live)
		w.set(func(s *model.Settings) {
			s.Name, s.Hosts, s.Uses = application, []string{"web"}, map[string]string{"db": production}
		})
		version, operator := w.release(good), &pipeline{w: w}
		operator.exits(0, passed, "env", "deploy", application, version, "--wait-for-watch")
		operator.exits(0, "shop/web would FAIL: it uses shop/production", "cluster", "whatif", "--lose", machines[0].Name)

		// observe sends an HTTP request to each host, and returns the impact that visitors would see.
		observe := func(environment string, hosts ...*hosttest.Host) diagnosis.Impact {
			silent := slices.DeleteFunc(slices.Clone(hosts), func(h *hosttest.Host) bool {
				status, _ := h.Request(environment)
				return status == http.StatusOK
			})
			return cmp.Or(map[int]diagnosis.Impact{0: diagnosis.ImpactNone, len(hosts): diagnosis.ImpactDown}[len(silent)], diagnosis.ImpactDegraded)
		}
		var seen []diagnosis.Impact
		for i, lost := range machines {
			w.via = w.Nodes[(i+1)%len(w.Nodes)]
			var forecast diagnosis.WhatIf
			w.Await("the fleet is whole", func() bool {
				var now diagnosis.WhatIf
				w.via.Call(http.MethodGet, "/v1/cluster/whatif", nil, &now)
				return now.After.Reachable == len(w.Nodes) && w.environment().HealthState() == model.Healthy &&
					observe(application, machines[1], machines[3]) == diagnosis.ImpactNone
			})
			w.via.Call(http.MethodGet, "/v1/cluster/whatif?lose="+lost.Name, nil, &forecast)
			predicted := map[string]diagnosis.EnvironmentEffect{}
			for _, e := range forecast.Effects.Environments {
				predicted[e.Name] = e
			}

			lost.Stop()
			if i < len(w.Nodes) {
				w.Nodes[i].Kill()
			}
			<-time.After(15 * time.Second) // Hosts that were connected to the killed daemon still count as connected for 15 s.
			w.awaitPresent(5)
			require.Equal(t, forecast.After.Reachable, w.via.Status().Quorum.VotersHealthy)
			happened := map[string]diagnosis.Impact{production: observe(production, machines[0]), application: observe(application, machines[1], machines[3])}
			if happened[production] == diagnosis.ImpactDown {
				require.Contains(t, lost.Address(), machines[1].Variables(application, "DB_HOST")[0]+":", "the application still calls the dead machine")
				happened[application] = diagnosis.ImpactIndirect
				operator.exits(0, "down  "+production, "env", "status", production)
			}
			for name, impact := range happened {
				require.Equal(t, impact, cmp.Or(predicted[name].Impact, diagnosis.ImpactNone), "%s without %s", name, lost.Name)
				code, out := operator.try(t.Context(), "env", "restart", name, "--wait")
				require.Equal(t, predicted[name].Obstacle == "", code == 0, out)
				require.Contains(t, out, predicted[name].Obstacle)
			}
			seen = append(seen, happened[application])

			if i < len(w.Nodes) {
				require.NoError(t, w.Nodes[i].Start(daemon.Start{}))
			}
			lost.Reboot()
			w.awaitPresent(6)
		}
		require.Equal(t, []diagnosis.Impact{diagnosis.ImpactIndirect, diagnosis.ImpactDegraded, diagnosis.ImpactNone, diagnosis.ImpactDegraded}, seen)
	})
}
