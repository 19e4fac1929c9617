// This file tests the keeper's rules that depend on time, in virtual time with simulated processes.

package host_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/transport/pki"
)

type simulation struct {
	*daemon
	host *hosttest.Host
	net  *netsim.Network
	dir  string        // the keeper's folder
	v1   wire.Instance // the instance that is live when the test starts
}

func simulate(t *testing.T, test func(*testing.T, simulation)) {
	synctest.Test(t, func(t *testing.T) {
		s := simulation{net: netsim.New(1), dir: t.TempDir()}
		s.daemon = newDaemon(t, s.net.Listen("10.0.0.1:7444"), born)
		s.host = hosttest.Start(t, hosttest.Config{
			Dir: s.dir, Identity: s.identity(pki.KindHost, "web-1", born), Network: s.net, Address: "10.1.0.1:7444",
			Daemons: []string{s.address}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		defer s.host.Stop()
		s.v1 = s.web("1")
		s.deploy(s.v1, 0)
		test(t, s)
	})
}

func (s simulation) web(version string, words ...string) wire.Instance {
	return s.instance(version, ":8080", model.Service{Run: append([]string{"serve"}, words...), Health: model.Health{HTTP: "/up"}}, nil)
}

func (s simulation) answers(version string) {
	s.t.Helper()
	status, got := s.host.Request(shop)
	require.Equal(s.t, "200 "+version, fmt.Sprint(status, " ", got))
}

func (s simulation) awaitRunning(versions ...string) {
	s.t.Helper()
	s.until(fmt.Sprint("exactly these run: ", versions), func() bool { return slices.Equal(s.host.Running(shop), versions) })
}

func TestHostRevertsAnUncommittedRolloutWhenOrdersStopArriving(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		r := s.rollout(s.web("2"))
		r.Traffic, r.TokenTTL = true, 10*time.Second
		for range 3 {
			require.Empty(t, s.advance(r, model.Applied).Failure, "a higher stamp renews the token")
			<-time.After(8 * time.Second)
		}
		s.answers("2")
		s.send(s.orders[shop]) // Resend the same order, which must not postpone the timeout after which the host reverts.
		<-time.After(3 * time.Second)
		s.answers("1")
		require.Contains(t, s.advance(r, model.Committed).Failure, "token expired")
		s.awaitRunning("1")

		r = s.commit(s.web("3"))
		s.net.Isolate(s.host.Address())
		<-time.After(2 * r.TokenTTL)
		s.answers("1")
		s.awaitRunning("1", "3")
		s.decide(r, 0)
		s.net.HealAll()
		s.awaitServing(r.Candidate)
		s.awaitRunning("3")
	})
}

func TestHostRollsBackIfTheServiceCrashesAfterDeployment(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.deploy(s.web("2", "die-after=5s"), 30*time.Second)
		require.True(t, s.report().Watching)
		got := s.await("the rejection", func(r wire.Report) bool { return r.Rejected != "" })
		require.Equal(t, "run: exit status 1", got.Rejected)
		require.Equal(t, []string{"serve die-after=5s: started 2"}, got.Log)
		s.answers("1")

		s.host.Reboot()
		s.order(nil)
		require.NotEmpty(t, s.awaitServing(s.v1).Rejected, "it does not adopt the decision again")
		s.deploy(s.v1, 0)
		require.Empty(t, s.report().Rejected)

		s.deploy(s.web("3"), 30*time.Second)
		s.awaitRunning("1", "3")
		s.await("the end of the watch", func(r wire.Report) bool { return !r.Watching })
		s.awaitRunning("3")
	})
}

func TestRollbackDuringTheWatchReusesThePreviousProcess(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.deploy(s.web("2"), time.Hour)
		s.deploy(s.v1, 0)
		s.awaitRunning("1")
		require.Equal(t, 1, strings.Count(s.output(100), "started 1"))
	})
}

func TestRebootFailsARolloutOnlyBeforeTheHostHasCommitted(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		r := s.rollout(s.web("2"))
		r.Traffic = true
		s.advance(r, model.Verified)
		s.host.Reboot()
		require.Contains(t, s.advance(r, model.Committed).Failure, "restarted during the rollout")
		s.answers("1")

		r = s.commit(s.web("3"))
		s.host.Reboot()
		require.Empty(t, s.advance(r, model.Committed).Failure)
		s.awaitServing(s.v1)
		<-time.After(time.Minute)
		s.awaitRunning("1")
		s.decide(r, 0)
		s.awaitServing(r.Candidate)
	})
}

func TestBootWaitsForOrdersBeforeStartingTheService(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Isolate(s.host.Address())
		s.host.Reboot()
		<-time.After(4900 * time.Millisecond)
		require.Empty(t, s.host.Running(shop))
		<-time.After(200 * time.Millisecond)
		s.answers("1")
		s.net.HealAll()

		s.host.Stop()
		s.decide(s.rollout(s.web("2")), time.Minute)
		v3 := s.instance("3", ":8080", model.Service{Run: []string{"serve"}, Before: []string{"true"}}, nil)
		s.decide(s.rollout(v3), time.Minute)
		s.host.Reboot()
		require.False(t, s.awaitServing(v3).Watching)
		require.Equal(t, 2, strings.Count(s.output(100), "started 1"), "the outdated revision was not started a third time")
		require.Empty(t, s.host.Ran(), "a host that converges does not run before")
	})
}

func TestOldVersionServesUntilTheHostCanStartTheNewOne(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		v2 := s.instance("2", ":8080", model.Service{Run: []string{"serve"}, Secrets: []string{"TOKEN"}}, nil)
		s.decide(s.rollout(v2), 0)
		s.await("the problem", func(r wire.Report) bool { return strings.Contains(r.Problem, "no secret TOKEN") })
		s.answers("1")
		s.host.SetSecret(shop, "TOKEN", "sesame")
		require.Empty(t, s.awaitServing(v2).Problem)
	})
}

func TestHostKeepsItsNewerVersionAfterADatabaseRestore(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		first, v2 := s.live, s.web("2")
		s.deploy(v2, 0)
		leave := func() {
			s.stamp.Seq++
			s.send(wire.Order{Environment: shop, Stamp: s.stamp, Live: s.live, Leave: true})
		}
		s.live = first // simulate a database restored to the first deployment
		leave()
		require.Equal(t, v2.ID, s.await("the hold", func(r wire.Report) bool { return r.Holds }).Serving)
		s.advance(s.rollout(s.web("3")), model.Applied)
		require.Equal(t, v2.ID, s.abort().Serving)

		s.live.Number = 2
		s.deploy(s.web("4"), 0)
		require.False(t, s.report().Holds)
		leave()
		s.await("it has left", func(r wire.Report) bool { return r.Left })
		require.Empty(t, s.host.Running(shop))
		require.Empty(t, revisions(t, s.host.Dir()))
		require.Empty(t, s.output(10))

		s.order(nil)
		s.awaitServing(*s.live.Instance)
	})
}

func revisions(t *testing.T, dir string) (ids []string) {
	entries, err := os.ReadDir(filepath.Join(dir, "environments", shop, "revisions"))
	require.NoError(t, err)
	for _, e := range entries {
		ids = append(ids, e.Name())
	}
	return ids
}

func TestHostKeepsTheLastThreeLiveRevisionsOnDisk(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var want []string
		for _, version := range []string{"2", "3", "4"} {
			s.deploy(s.web(version), 0)
			want = append(want, s.live.Instance.Revision.ID)
		}
		s.advance(s.rollout(s.web("5", "exit-at-start")), model.Applied)
		s.abort()
		slices.Sort(want)
		s.until("pruning", func() bool { return slices.Equal(want, revisions(t, s.host.Dir())) })
	})
}

func TestCrashingServiceBacksOff(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.deploy(s.web("2", "die-after=1s"), 0)
		<-time.After(2 * time.Minute)
		got := s.await("a crash", func(r wire.Report) bool { return !r.Healthy })
		require.Equal(t, "2: run: exit status 1", got.Problem)
		require.InDelta(t, 11, got.Restarts, 1)
	})
}

func TestRolloutFailsIfItsBeforeHookFailsOrTimesOut(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		for i, c := range [][2]string{
			{"false", "before: exit status 1"},
			{"true take=1h", "before: it did not end within 30s; the limit is timeout in service.yaml; " +
				wire.StatementMayRun},
		} {
			v := s.instance(fmt.Sprint(i+2), ":8080", model.Service{Run: []string{"serve"}, Before: strings.Fields(c[0])}, nil)
			require.Equal(t, c[1], s.advance(s.rollout(v), model.Applied).Failure)
		}
		require.Equal(t, []string{"before shop/production 2", "before shop/production 3"}, s.host.Ran())
		s.awaitRunning("1")
	})
}

func TestEnvironmentCanChangeBetweenWebWorkerAndFileOnlyServices(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		worker := s.instance("2", "", model.Service{Run: []string{"serve"}}, nil)
		files := s.instance("3", "", model.Service{Activate: []string{"true"}, Check: []string{"true"}}, nil)
		current := filepath.Join(s.host.Dir(), "environments", shop, "current", "VERSION")
		s.advance(s.rollout(worker), model.Applied)
		s.awaitRunning("2")
		s.abort()
		s.answers("1")
		s.deploy(worker, time.Minute)
		s.deploy(files, time.Minute)
		s.awaitRunning()
		require.FileExists(t, current)
		s.deploy(s.web("4"), time.Minute)
		s.answers("4")
		s.until("current is gone", func() bool { _, err := os.Stat(current); return err != nil })
	})
}

func TestPortInUseFailsTheRollout(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		other := s.about("blog/production")
		require.Contains(t, other.advance(other.rollout(s.web("2")), model.Applied).Failure, "address already in use")
		s.answers("1")
	})
}

func TestDownloadsResumeAndAreVerified(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		service, large := model.Service{Run: []string{"serve"}}, map[string]string{"large": strings.Repeat("x", 250_000)}
		s.with(func() { s.breakAfter, s.offsets = 100_000, nil })
		s.deploy(s.instance("2", ":8080", service, large), 0)
		s.deploy(s.instance("3", ":8080", service, large), 0)
		require.ElementsMatch(t, []int64{0, 0, 100_000, 200_000, 0}, s.offsets, "a file of the last revision is not fetched again")

		v4 := s.web("4")
		s.with(func() { s.blobs[v4.Revision.Files[0].Digest] = []byte("5") })
		require.Equal(t, "download VERSION: its content does not match its digest", s.advance(s.rollout(v4), model.Staged).Failure)
		s.with(func() { clear(s.blobs) })
		require.Equal(t, "download VERSION: no order names this file", s.advance(s.rollout(v4), model.Staged).Failure)
		s.host.FillDisk(true)
		require.Contains(t, s.advance(s.rollout(s.web("6")), model.Staged).Failure, "too full")
	})
}

func TestEnvironmentsOfAHostShareTheSoundLayersOfAnImage(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const layer, content = "image/blobs/sha256/base", "a large layer"
		service := model.Service{Image: "image", Run: []string{"serve"}}
		// deploy returns the number of downloads, and the layer's path. Each version has a file of its own too.
		deploy := func(environment, version, listen string) (downloads int, path string) {
			s.with(func() { s.offsets = nil })
			i := s.instance(version, listen, service, map[string]string{layer: content})
			s.about(environment).deploy(i, 0)
			s.with(func() { downloads = len(s.offsets) })
			path = filepath.Join(s.dir, "environments", environment, "revisions", i.Revision.ID, layer)
			found, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, content, string(found))
			return downloads, path
		}
		downloads, first := deploy("shop/staging", "2", ":8081")
		require.Equal(t, 2, downloads)
		downloads, _ = deploy("shop/preview", "3", ":8082")
		require.Equal(t, 1, downloads, "the layer was downloaded again")

		require.NoError(t, os.WriteFile(first, []byte(strings.ToUpper(content)), 0o644))
		downloads, _ = deploy("shop/demo", "4", ":8083")
		require.Equal(t, 2, downloads, "a damaged layer was shared")
	})
}
