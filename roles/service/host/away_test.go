// This file tests, in virtual time, hosts that were disconnected, hung or moved, and services that must stop first or
// be deactivated.

package host_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestHungKeeperCountsAsAbsentAndDropsStaleOrders(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		r := s.commit(s.web("2"))
		s.host.HangKeeper(true)
		s.decide(r, 0)
		<-time.After(time.Minute)
		s.with(func() { require.Contains(t, s.keeperError, "does not answer") })
		s.decide(s.rollout(s.v1), 0)
		// Let the new order reach the host's link process before the keeper resumes. Otherwise the keeper would act on the outdated order.
		<-time.After(time.Second)
		s.host.HangKeeper(false)
		s.awaitServing(s.v1)
		require.Equal(t, 1, strings.Count(s.output(100), "started 1"), "it has never left version 1")
		s.with(func() { require.Empty(t, s.keeperError) })
	})
}

func TestEnvironmentsSwapTheirPorts(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		blog, serve := s.about("blog/production"), model.Service{Run: []string{"serve"}}
		blog.deploy(blog.instance("a", ":9090", serve, nil), 0)
		moved, blogMoved := s.instance("2", ":9090", serve, nil), blog.instance("b", ":8080", serve, nil)
		s.decide(s.rollout(moved), 0)
		s.await("the taken port", func(r wire.Report) bool { return strings.Contains(r.Problem, "already in use") })
		s.answers("1")
		blog.decide(blog.rollout(blogMoved), 0)
		s.awaitServing(moved)
		blog.awaitServing(blogMoved)
	})
}

func TestHostDropsItsOldServicesWhenItJoinsANewFleet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.host.Stop()
		fleet := newDaemon(t, s.net.Listen("10.0.0.2:7444"), born)
		fleet.stamp.Epoch = 1
		moved := hosttest.Start(t, hosttest.Config{
			Dir: s.host.Dir(), Identity: fleet.identity(pki.KindHost, "web-1", born), Network: s.net, Address: "10.1.0.2:7444",
			Daemons: []string{fleet.address}, Logger: slog.New(slog.DiscardHandler),
		})
		defer moved.Stop()
		<-time.After(10 * time.Second)
		require.Empty(t, moved.Running(shop))
		fleet.deploy(fleet.instance("new", ":8080", model.Service{Run: []string{"serve"}}, nil), 0)
	})
}

func TestStopFirstServiceNeverRunsTwoProcessesAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		alone := func(version string, words ...string) wire.Instance {
			return s.instance(version, ":8080", model.Service{Run: append([]string{"serve", "ignore-sigterm"}, words...), Switch: model.StopFirst, Drain: model.Duration(time.Second)}, nil)
		}
		most, done := make(chan int), make(chan struct{})
		go func() {
			for n := 0; ; n = max(n, len(s.host.Running(shop))) {
				select {
				case <-done:
					most <- n
					return
				case <-time.After(5 * time.Millisecond):
				}
			}
		}()
		s.advance(s.rollout(alone("2")), model.Applied)
		s.abort()
		s.answers("1")
		s.deploy(alone("3"), time.Minute)
		s.decide(s.rollout(s.v1), 0)
		s.until("it stops", func() bool { return s.report().Stamp == s.stamp && s.report().Serving == "" })
		s.answers("1") // the proxy holds the request until the old version runs again
		s.awaitServing(s.v1)
		close(done)
		require.Equal(t, 1, <-most)
	})
}

func TestStopRunsTheDeactivateCommand(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		site := model.Service{Activate: []string{"true"}, Deactivate: []string{"false"}}
		s.deploy(s.instance("2", "", site, nil), 0)
		s.deploy(s.instance("3", "", site, nil), 0)
		s.host.Stop()
		s.live = wire.Decision{ID: "stop", Number: s.live.Number + 1}
		s.order(nil)
		s.host.Reboot()
		s.await("its failure", func(r wire.Report) bool { return r.Serving == "" && r.Warning == "deactivate: exit status 1" })
		s.host.Reboot()
		<-time.After(10 * time.Second)
		require.Equal(t, []string{"activate " + shop + " 2", "activate " + shop + " 3", "deactivate " + shop + " 3"}, s.host.Ran())
	})
}
