// This file tests that the keeper does not stop a working service needlessly. It must not stop it for a
// rollout that cannot succeed, or for its own upgrade. It must also stop the services that depend on it first.

package host_test

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func (s simulation) database(version, listen string, words ...string) wire.Instance {
	service := model.Service{Run: append([]string{"serve"}, words...), Protocol: model.ProtocolTCP, Switch: model.StopFirst}
	return s.instance(version, listen, service, nil)
}

func (s simulation) starts(version string) int {
	return strings.Count(s.output(1000), ": started "+version+"\n")
}

func TestOldServerKeepsRunningIfTheNewVersionsPortIsTaken(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		blog := s.about("blog/production")
		blog.deploy(blog.instance("a", ":9090", model.Service{Run: []string{"serve"}}, nil), 0)
		s.deploy(s.database("2", ":5432"), 0)

		moved := s.database("3", ":9090")
		require.Contains(t, s.advance(s.rollout(moved), model.Applied).Failure, "its public port cannot be opened")
		s.decide(s.rollout(moved), 0)
		<-time.After(time.Minute)
		require.Contains(t, s.report().Problem, "cannot switch to 3: its public port cannot be opened")
		require.Equal(t, 1, s.starts("2"))
		require.Zero(t, s.starts("3"))

		s.deploy(s.database("4", "10.1.0.1:5432"), 0) // the port is in use only by the server that is being replaced, so the check passes
	})
}

func TestHostDoesNotRetryAFailedRollback(t *testing.T) {
	for _, fault := range []string{"exit-at-start", "never-healthy"} {
		t.Run(fault, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				working := s.database("3", ":5432")
				s.deploy(working, 0)
				s.decide(s.rollout(s.database("2", ":5432", fault)), 0)
				got := s.await("the working version serves again", func(r wire.Report) bool { return r.GaveUp && r.Healthy })
				require.Contains(t, got.Problem, "forgeyard env rollback shop/production --to 3")
				<-time.After(10 * time.Minute)
				require.Equal(t, 2, s.starts("3"))

				s.host.Reboot()
				s.order(nil)
				s.await("the working version serves after a reboot", func(r wire.Report) bool { return r.GaveUp && r.Healthy })
				require.Equal(t, 1, s.starts("2"))

				s.decide(s.rollout(working), 0)
				require.False(t, s.awaitServing(working).GaveUp)
				require.Equal(t, 3, s.starts("3"), "keeping the version restarts nothing")
			})
		})
	}
}

func TestRollbackFromACrashingServerIsRetried(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.deploy(s.database("3", ":5432", "die-after=5s", "take=4s"), 0)
		s.await("the crash", func(r wire.Report) bool { return !r.Healthy })
		s.decide(s.rollout(s.database("2", ":5432", "exit-at-start")), 0)
		s.until("a second attempt", func() bool { return s.starts("2") > 1 })
	})
}

func TestServiceGetsExtraStartupTimeOnNewVolumes(t *testing.T) {
	m := startMachine(t)
	database := func(version, script string) wire.Instance {
		return m.instance(version, m.listen(), model.Service{
			Run: []string{"sh", "-c", script, m.self}, Protocol: model.ProtocolTCP, Switch: model.StopFirst,
			Volumes: map[string]string{"files": "files"}, Health: model.Health{Within: model.Duration(time.Second)},
		}, nil)
	}
	failed := m.advance(m.rollout(database("1", "touch files/half; exit 1")), model.Applied)
	require.Contains(t, strings.Join(failed.Log, "\n"), "deploy again: "+m.path("volumes", "files"))

	slow := database("2", `sleep 1.2; exec "$0" service`)
	r := m.commit(slow)
	require.Contains(t, m.report().CandidateWarning, "a first start on new volumes has not finished")
	m.decide(r, 0)
	m.awaitServing(slow)

	m.advance(m.rollout(database("3", "exec sleep 60")), model.Staged)
	require.Empty(t, m.report().CandidateWarning)
	require.NoDirExists(t, m.path("first-start"), "later starts get health.within")
}

func TestUpgradeAdoptsProcessesWhoseSecretsChanged(t *testing.T) {
	m := startMachine(t)
	m.setSecret(shop, "CHANGED", "the-first-password")
	removed := m.setSecret(shop, "REMOVED", "the-removed-password")
	script := `echo $$ >"$FORGEYARD_DATA/pid"; while sleep 0.02; do echo "$(cat "$FORGEYARD_DATA/word" 2>&1) $CHANGED $REMOVED"; done`
	m.deploy(m.instance("1", "", model.Service{Run: []string{"sh", "-c", script}, Secrets: []string{"CHANGED", "REMOVED"}}, nil), 0)
	m.until("it prints", func() bool { return strings.Contains(m.output(1), "*** ***") })
	pid, err := os.ReadFile(m.path("data", "pid"))
	require.NoError(t, err)
	m.setSecret(shop, "CHANGED", "the-second-password")
	require.NoError(t, os.Remove(removed))

	for upgrades, word := range []string{"once", "twice"} {
		require.NoError(t, syscall.Kill(m.keeper.PID(), syscall.SIGUSR2))
		m.until("the upgrade", func() bool {
			log, _ := os.ReadFile(m.keeperLog)
			return strings.Count(string(log), "took over from the last binary") > upgrades
		})
		require.NoError(t, os.WriteFile(m.path("data", "word"), []byte(word), 0o644))
		m.until("it prints after the upgrade", func() bool {
			log, _ := os.ReadFile(m.path("output.log"))
			require.NotContains(t, string(log), "password")
			return strings.Contains(string(log), word+" *** ***")
		})
	}
	now, err := os.ReadFile(m.path("data", "pid"))
	require.NoError(t, err)
	require.Equal(t, pid, now)
}

func TestKeeperShutdownStopsTCPServicesLast(t *testing.T) {
	m := startMachine(t)
	address, err := fleet.FreeAddress("tcp")
	require.NoError(t, err)
	db, service := *m, m.webService()
	db.daemon, db.public = m.about("db/production"), address.String()
	service.Protocol, service.Health = model.ProtocolTCP, model.Health{}
	db.deploy(db.instance("db", db.listen(), service, nil), 0)
	m.deploy(m.web("1"), 0)

	finish := filepath.Join(m.dir, "finish")
	open, err := m.client.Get("http://" + m.public + "/slow?until=" + finish)
	require.NoError(t, err)
	defer open.Body.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stopped := make(chan error, 1)
	go func() { stopped <- m.keeper.Stop(ctx) }()
	m.until("the application's port is closed", func() bool { return strings.Contains(m.get("/"), "connection refused") })
	db.client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for range 20 {
		require.Equal(t, "db", db.get("/"))
	}

	require.NoError(t, os.WriteFile(finish, nil, 0o644))
	body, err := io.ReadAll(open.Body)
	require.NoError(t, err)
	require.Equal(t, "1 done", string(body))
	require.NoError(t, <-stopped)
	requests, err := os.ReadFile(m.path("requests.log"))
	require.NoError(t, err)
	require.Contains(t, string(requests), `"path":"/slow"`)
}
