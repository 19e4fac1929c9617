// This file tests which hosts a balancer is told to use while services break on some hosts, hosts leave and daemons fail.

package services

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (w *world) readiness() string {
	return fmt.Sprint(w.Hosts[0].CheckReadiness(), w.Hosts[1].CheckReadiness(), w.Hosts[2].CheckReadiness())
}

// awaitReadiness waits until the three hosts' readiness answers match want. It fails if all hosts are out of the load balancer at any moment.
func (w *world) awaitReadiness(want string, within time.Duration) {
	w.t.Helper()
	for began := time.Now(); w.readiness() != want; <-time.After(50 * time.Millisecond) {
		require.Contains(w.t, w.readiness(), "200")
		require.Less(w.t, time.Since(began), within, "the hosts answer %s instead of %s", w.readiness(), want)
	}
}

// crashInALoop kills the service's process on host h every two seconds, until stop is called. At
// first, the process restarts quickly enough to be healthy most of the time.
func (w *world) crashInALoop(h *hosttest.Host, version string) (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var killer sync.WaitGroup
	killer.Go(func() {
		for ; ctx.Err() == nil; <-time.After(2 * time.Second) {
			h.KillProcess(production, version)
		}
	})
	stop = func() { cancel(); killer.Wait() }
	w.t.Cleanup(stop)
	return stop
}

func (w *world) deployWithADomain() (version string) {
	w.set(func(s *model.Settings) { s.Domains, s.TLS = []string{"shop.example.org"}, model.TLSNone })
	version = w.deploy()
	w.awaitReadiness("200 200 200", 5*time.Second)
	return version
}

func TestBrokenHostsLeaveTheBalancerButNeverAllOfThem(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		version := w.deployWithADomain()
		w.crashInALoop(w.Hosts[0], version)
		<-time.After(4 * time.Second)
		for range 100 {
			require.Equal(t, "503 200 200", w.readiness(), "a restart does not bring the host back")
			<-time.After(100 * time.Millisecond)
		}

		t.Log("the other two, which are linked to different daemons, break at the same moment")
		w.crashInALoop(w.Hosts[1], version)
		repair := w.crashInALoop(w.Hosts[2], version)
		w.awaitReadiness("200 200 200", 5*time.Second)
		<-time.After(3 * time.Second)
		repair()
		w.awaitReadiness("503 503 200", 40*time.Second)

		t.Log("the intact host stops, and one broken host has no contact")
		w.Hosts[0].KillLink()
		w.awaitReadiness("200 503 200", 11*time.Second)
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(w.Hosts[2].StopKeeper)
		w.awaitReadiness("200 200 503", 3*time.Second)
	})
}

func TestHostWithAnOutdatedVersionLeavesTheBalancer(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, behind := w.deployWithADomain(), w.Hosts[2]
		behind.KillLink()
		w.awaitPresent(2)
		next := w.ends(w.request(model.Deploy, model.RolloutRequest{Version: w.release(good), Absent: new(1)}), model.Live)
		behind.FillDisk(true)
		behind.StartLink()
		w.awaitReadiness("200 200 503", 15*time.Second)
		status, version := behind.Visit("http://shop.example.org/")
		require.Equal(t, fmt.Sprint(http.StatusOK, " ", old), fmt.Sprint(status, " ", version))

		behind.FillDisk(false)
		w.serve(next.Version, behind)
		w.awaitReadiness("200 200 200", time.Second)
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.runOnly()
		require.Equal(t, "200 200 200", w.readiness(), "a stopped environment takes no host out")
	})
}

func TestHostWithAFrozenProcessLeavesTheBalancer(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deployWithADomain()
		frozen := w.Hosts[1]
		frozen.Freeze(production)
		// Keep a request open, to delay the restart of the frozen process. The keeper assumes that a process with open requests may just be busy.
		var early sync.WaitGroup
		defer early.Wait()
		early.Go(func() { frozen.Request(production) })
		w.awaitReadiness("200 503 200", 15*time.Second)

		t.Log("a visitor who has kept a connection is asked to reconnect, and does not hang")
		began := time.Now()
		answer := frozen.Send(production, httptest.NewRequest(http.MethodGet, "/", nil))
		require.Equal(t, http.StatusServiceUnavailable, answer.Code)
		require.Equal(t, "close", answer.Header().Get("Connection"))
		require.LessOrEqual(t, time.Since(began), 2*time.Second)
	})
}
