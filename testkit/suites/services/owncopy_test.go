// This file tests an application that uses an internal service that runs on several hosts. Each
// application process should connect to the service on its own host.

package services

import (
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	// frontend is an application that depends on the environment production, which acts as the internal service in these tests.
	frontend      = "shop/frontend"
	frontendLabel = "frontend"
	slowInternal  = "run: [serve, take=8s]\nhealth: {http: /up, within: 20s, steady: 500ms}\ndrain: 1s"
)

// deployFrontend makes production an internal service, and deploys an application that uses it to all hosts.
func (w *world) deployFrontend(operator *pipeline, internal string) {
	w.set(func(s *model.Settings) { s.Listen = "private:7000" })
	w.try(internal, model.Live)
	for _, h := range w.Hosts {
		w.label(h.Name, model.LabelRequest{Add: []string{frontendLabel}})
	}
	w.set(func(s *model.Settings) {
		s.Name, s.Hosts, s.Uses = frontend, []string{frontendLabel}, map[string]string{"api": production}
	})
	operator.exits(0, passed, "env", "deploy", frontend, w.release(good), "--wait-for-watch")
}

func answersOK(h *hosttest.Host, environment string) bool {
	status, _ := h.Request(environment)
	return status == http.StatusOK
}

// requireOrderedStart waits until the application starts on a host. It asserts that the internal
// service on the same host was healthy first, and that the application got its address.
func (w *world) requireOrderedStart(h *hosttest.Host) {
	w.t.Helper()
	w.Await(h.Name+" starts the application", func() bool { return len(h.Running(frontend)) > 0 })
	require.True(w.t, h.Serves(production), "the internal service must be healthy first")
	ip, _, err := net.SplitHostPort(h.Address())
	require.NoError(w.t, err)
	require.Equal(w.t, []string{ip, "7000"}, slices.Concat(h.Variables(frontend, "API_HOST"), h.Variables(frontend, "API_PORT")))
}

func TestEachHostStartsItsLocalDependencyBeforeTheApplication(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		w.deployFrontend(operator, slowInternal)
		for _, h := range w.Hosts {
			w.requireOrderedStart(h)
		}

		t.Log("after a reboot, with and without a daemon")
		w.Hosts[0].Reboot()
		w.requireOrderedStart(w.Hosts[0])
		w.Hosts[1].Stop()
		w.Hosts[1].StartKeeper()
		w.requireOrderedStart(w.Hosts[1])
		w.Hosts[1].StartLink()

		t.Log("on a new host")
		added := w.StartHost("web4")
		w.awaitPresent(4)
		w.label(added.Name, model.LabelRequest{Add: []string{rollouts.Label, frontendLabel}})
		w.requireOrderedStart(added)

		t.Log("a host without a copy is a finding, and refuses the next rollout")
		w.label(added.Name, model.LabelRequest{Remove: []string{rollouts.Label}})
		const missing = "there is none on web4; add one with: forgeyard host label web4 " + rollouts.Label
		require.Contains(t, w.finds("FY-SVC-035").Evidence, missing)
		version := w.release(good)
		for _, command := range [][]string{{"env", "plan", frontend, version}, {"env", "deploy", frontend, version, "--wait"}} {
			code, out := operator.try(t.Context(), command...)
			require.NotZero(t, code)
			require.Contains(t, out, missing)
		}
	})
}

func TestApplicationWaitsOnlyAMinuteForALocalDependency(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator, broken := &pipeline{w: w}, w.Hosts[2]
		for _, h := range w.Hosts {
			h.SetSecret(production, "KEY", "right")
		}
		w.deployFrontend(operator, "run: [serve, reject=KEY]\nsecrets: [KEY]"+probed)
		whatIfTwoAreLost := []string{"cluster", "whatif", "--lose", "web1,web2"}
		operator.exits(0, "goes on serving on web3", whatIfTwoAreLost...)

		broken.SetSecret(production, "KEY", "wrong")
		broken.Reboot()
		rebooted := time.Now()
		w.Await("the application starts", func() bool { <-time.After(time.Second); return answersOK(broken, frontend) })
		require.InDelta(t, 60, time.Since(rebooted).Seconds(), 10)
		operator.exits(0, "starting without "+production, "env", "logs", frontend)
		operator.exits(0, frontend+" would FAIL: it uses "+production, whatIfTwoAreLost...)
	})
}
