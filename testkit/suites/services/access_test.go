// This file tests how access rules and maintenance mode interact with rollouts, reboots, older keepers and channel gates.

package services

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// answers waits until each host responds to a request with the given HTTP status. If password is not
// empty, the request sends it with basic authentication.
func (w *world) answers(status int, password string, hosts ...*hosttest.Host) {
	w.t.Helper()
	for _, h := range hosts {
		w.Await(h.Name+" answers "+http.StatusText(status), func() bool {
			req := httptest.NewRequest(http.MethodGet, "/", nil)
			if password != "" {
				req.SetBasicAuth("anybody", password)
			}
			got := h.Send(production, req)
			return got != nil && got.Code == status
		})
	}
}

// protectWithSlowHost protects the environment with a password through the CLI. It checks that even a
// host with high latency enforces the password by the time the command returns.
func (w *world) protectWithSlowHost() {
	settings := w.environment().Settings
	settings.Access = &model.Access{PasswordSecret: "PASSWORD"}
	text, err := json.Marshal(settings)
	require.NoError(w.t, err)
	file := filepath.Join(w.t.TempDir(), "private.yaml")
	require.NoError(w.t, os.WriteFile(file, text, 0o600))

	w.Net.Lag(w.Hosts[0].Address(), 500*time.Millisecond)
	defer w.Net.Lag(w.Hosts[0].Address(), 0)
	(&pipeline{w: w, admin: true}).exits(0, "only with the password", "env", "set", file)
	for _, h := range w.Hosts {
		require.Equal(w.t, http.StatusUnauthorized, h.Send(production, httptest.NewRequest(http.MethodGet, "/", nil)).Code, h.Name)
	}
}

func TestAccessRuleIsIndependentOfRolloutsAndDaemons(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		require.NoError(t, os.WriteFile(w.SecretKeyFile(), []byte(secret.NewKey()), 0o600))
		w.deploy()
		w.protectWithSlowHost()
		require.True(t, w.environment().PasswordMissing)
		w.store("first password")
		w.answers(http.StatusOK, "first password", w.Hosts...)
		w.store("second password")
		w.answers(http.StatusUnauthorized, "first password", w.Hosts...)
		require.False(t, w.environment().Changed)

		t.Log("refusals do not fail a watch, and a rollback keeps the rule")
		w.try(good, model.Live)
		require.Equal(t, 75, load(w.Hosts...))
		<-time.After(10 * time.Second)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.watch_failures`))
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		w.runOnly("1.0.1")
		require.Equal(t, 75, load(w.Hosts...))

		t.Log("a host that boots without the daemons keeps both rules, and serves nobody if it has lost them")
		w.via.Call(http.MethodPost, envPath+"/maintenance/on", model.MaintenanceRequest{}, nil)
		w.Await("all hosts confirm", func() bool { return w.environment().AwaitingRules == nil })
		h := w.Hosts[0]
		dir := filepath.Join(h.Dir(), "environments", production)
		kept, err := os.ReadFile(filepath.Join(dir, "rules.json"))
		require.NoError(t, err)
		require.NotContains(t, string(kept), "second password")
		w.Net.Isolate(h.Address())
		h.Reboot()
		w.answers(http.StatusUnauthorized, "", h)
		w.answers(http.StatusServiceUnavailable, "second password", h)
		w.via.Call(http.MethodPost, envPath+"/maintenance/off", struct{}{}, nil)
		require.Contains(t, w.environment().AwaitingRules, h.Name)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.json"), kept[:20], 0o600))
		h.Reboot()
		<-time.After(10 * time.Second)
		require.Equal(t, []string{"1.0.1"}, h.Running(production))
		w.answers(http.StatusServiceUnavailable, "", h)
		w.Heal()
		w.answers(http.StatusOK, "second password", w.Hosts...)
	})
}

func TestGateIgnoresWatchTimeSpentInMaintenance(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.gate()
		pushInMaintenance := func(service string) (p release.Promotion) {
			for _, page := range []string{"", "<p>Back soon"} {
				w.via.Call(http.MethodPost, envPath+"/maintenance/on", model.MaintenanceRequest{Page: page, Reason: "a migration"}, nil)
			}
			version := w.push(service)
			w.via.Call(http.MethodPost, "/v1/channels/shop/gated/promote", release.PromoteRequest{Version: version}, &p)
			w.Await("the version is live", func() bool { live := w.environment().Live; return live != nil && live.Version == version })
			require.Equal(t, 75, load(w.Hosts...))
			<-time.After(gatedWatch + 10*time.Second)
			require.Equal(t, "<p>Back soon", w.Hosts[0].Send(production, httptest.NewRequest(http.MethodGet, "/", nil)).Body.String())
			require.Contains(t, w.promotion(p.ID).Waiting, "through a watch after the maintenance")
			e := w.environment()
			require.Equal(t, model.Healthy, e.HealthState())
			require.Nil(t, e.LastHour)
			w.via.Call(http.MethodPost, envPath+"/maintenance/off", struct{}{}, nil)
			return p
		}
		p := pushInMaintenance(good)
		<-time.After(gatedWatch / 2)
		require.Equal(t, release.Pending, w.promotion(p.ID).State)
		w.promotionEnds(p, release.Published)

		p = pushInMaintenance("run: [serve, answer-500]" + probed)
		w.answers(http.StatusInternalServerError, "", w.Hosts...)
		load(w.Hosts...)
		require.Contains(t, w.promotionEnds(p, release.Failed).Reason, "fail during its watch")

		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = 'maintenance.began' AND message->>'cause' LIKE '%a migration'`))
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = 'maintenance.ended'`))
		require.Equal(t, 2, w.count(`SELECT count(DISTINCT action) FROM coordination.audit WHERE action LIKE 'env.maintenance.%'`))
	})
}
