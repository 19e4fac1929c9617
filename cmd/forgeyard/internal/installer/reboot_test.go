// This file tests `forgeyard fleet reboot`. It also tests how other commands behave while one machine is powered off.

package installer_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/reboot"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the delays after a reboot command at which the parts of a simulated machine stop and start.
const (
	shutdownTime = 20 * time.Second
	bootTime     = time.Minute
	serviceTime  = 90 * time.Second
	standbyTime  = 2 * time.Minute
)

// power is the reboot state of a simulated machine. The daemons a, b and c each have a PostgreSQL server, and b has the primary.
type power struct {
	reboots     int
	rebootedAt  time.Time
	local       bool
	staysDown   bool
	lostStandby bool
	readyTime   time.Duration // how long after a reboot the machine still fails a load balancer's health check
	aptUntil    time.Time
}

func (p power) since(d time.Duration) bool {
	return p.reboots == 0 || !p.staysDown && time.Since(p.rebootedAt) >= d
}

func (p power) stopping() bool { return p.reboots > 0 && time.Since(p.rebootedAt) < shutdownTime }

func (p power) answers() bool { return p.stopping() || p.since(bootTime) }

// reboot simulates a reboot of m. It fails the test if m is busy, or if another machine has not had enough time to recover.
func (w *memory) reboot(m *memoryMachine) {
	for host, other := range w.machines {
		recovery := serviceTime
		if host == "b" {
			recovery = bootTime
		} else if other.Member {
			recovery = standbyTime
		}
		require.True(w.t, other.since(max(recovery, other.readyTime)+30*time.Second), "%s is rebooted before %s has settled", m.name(), host)
	}
	require.False(w.t, time.Now().Before(m.aptUntil), "apt is running")
	require.False(w.t, m.name() == "h" && time.Now().Before(w.rollout), "a rollout is running")
	m.reboots, m.starts, m.rebootedAt = m.reboots+1, m.starts+1, time.Now()
	if m.name() == "a" {
		require.False(w.t, m.Runs(setup.AgentUnit), "the agent could take a job")
		m.Units[setup.AgentUnit], m.Units[setup.TrustedAgent.MainUnit()] = machine.Process{}, machine.Process{}
	}
}

func (w *memory) Boot(_ context.Context, host string) (machine.Boot, error) {
	m := w.machines[host]
	if m == nil || !m.answers() {
		return machine.Boot{}, errNoRoute
	}
	boot := machine.Boot{ID: fmt.Sprint(m.reboots), Stopping: m.stopping(), Local: m.local}
	if boot.Stopping {
		boot.ID = fmt.Sprint(m.reboots - 1)
	}
	if time.Now().Before(m.aptUntil) {
		boot.Inhibitors = []string{"APT"}
	}
	return boot, nil
}

func (w *memory) WhatIf(_ context.Context, lose []string) (answer diagnosis.WhatIf, _ error) {
	e := &diagnosis.Effects{Replication: &diagnosis.Replication{}}
	answer.Allowed, answer.Before.Voters, answer.Effects = true, 3, e
	for host, m := range w.machines {
		lost := slices.Contains(lose, m.Node)
		switch {
		case !m.Member:
		case !m.answers() && len(lose) > 0 && lose[0] != "h" && !lost:
			answer.Allowed, answer.Reason = false, "the quorum needs 2"
		case host == "b":
			e.Replication.LosesPrimary = lost
		case m.since(standbyTime) && !m.lostStandby:
			e.Replication.Streaming++
		default:
			e.Replication.Missing = append(e.Replication.Missing, host)
		}
	}
	if e.Replication.LosesPrimary && e.Replication.Missing != nil {
		e.PostgreSQL = diagnosis.Effect{Impact: diagnosis.ImpactDown, Reason: "no standby would confirm commits"}
	}
	if w.predict != nil {
		w.predict(lose, e)
	}
	if w.oneServer {
		answer.Allowed, answer.Before.Voters = false, 1
		e.Environments = []diagnosis.EnvironmentEffect{{Name: "site/live", Effect: diagnosis.Effect{Impact: diagnosis.ImpactDown, Reason: "it has one host"}}}
	}
	return answer, nil
}

// site returns the simulated fleet's list of environments. Its only entry is a website on the machine "h".
func (w *memory) site() []service.Environment {
	m := w.machines["h"]
	if m == nil {
		return nil
	}
	status := service.HostStatus{Name: "h", Present: m.answers(), Current: true, Healthy: m.since(serviceTime)}
	e := service.Environment{Name: "site/live", Live: &service.Rollout{}, Hosts: []service.HostStatus{status}}
	e.Settings.Domains = []string{"example.org"}
	if time.Now().Before(w.rollout) {
		e.Latest = &service.Rollout{State: service.Running}
	}
	return []service.Environment{e}
}

var errDeclined = errors.New("declined")

// rebootAll runs `fleet reboot`, and answers no if it is asked to confirm an outage.
func (w *memory) rebootAll(ctx context.Context, dir string) (reboot.Result, error) {
	in := w.open(dir)
	decline := func(outages string) error { return fmt.Errorf("%w: %s", errDeclined, outages) }
	return reboot.Run(ctx, in.Fleet, in.Fleet.Folder.Machines(), reboot.Options{Wait: 15 * time.Minute, Settle: 30 * time.Second, Confirm: decline})
}

func (w *memory) rebootCounts() (counts []int) {
	for _, host := range []string{"a", "b", "c", "h"} {
		counts = append(counts, w.machines[host].reboots)
	}
	return counts
}

func TestRebootWaitsForEachMachineAndContinuesAfterAnInterruption(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		changes := w.interruptEverywhere(func() {
			for _, m := range w.machines {
				m.power = power{}
			}
			w.rollout, w.machines["c"].aptUntil = time.Now().Add(time.Minute), time.Now().Add(10*time.Minute)
		}, func(ctx context.Context) error {
			_, err := w.rebootAll(ctx, dir)
			return err
		}, func() {
			require.Equal(t, []int{1, 1, 1, 1}, w.rebootCounts())
			require.NoFileExists(t, filepath.Join(dir, "reboot.json"))
			w.requireCurrent(dir)
		})
		want := []string{"reboot h", "reboot c", "drain a", "drain a-trusted", "stop a", "stop a", "reboot a", "reboot b"}
		require.Equal(t, want, changes, "the leader and the primary are last")
	})
}

func TestRebootAsksIfTheDaemonsCannotTellWhereAServerRuns(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.predict = func(_ []string, e *diagnosis.Effects) {
			e.PostgreSQL.Impact, e.Store.Impact = diagnosis.ImpactUnknown, diagnosis.ImpactUnknown
		}
		_, err := w.rebootAll(t.Context(), dir)
		require.ErrorIs(t, err, errDeclined)
		require.ErrorContains(t, err, "the reboot of c stops possibly PostgreSQL")
		require.ErrorContains(t, err, "the reboot of c stops possibly the artifact store")
		require.Equal(t, []int{0, 0, 0, 0}, w.rebootCounts())
	})
}

func TestRebootLooksForPostgresOnAMachineWithoutADaemon(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		postgres := "10.79.0.4" // Only the machine h is asked for its addresses, and it has this one.
		w.predict = func(lose []string, e *diagnosis.Effects) {
			e.Unplaced = []string{postgres}
			if slices.Contains(lose, postgres) {
				e.PostgreSQL.Impact = diagnosis.ImpactDown
			} else if slices.Contains(lose, "h") {
				e.PostgreSQL.Impact = diagnosis.ImpactUnknown
			}
		}
		_, err := w.rebootAll(t.Context(), dir)
		require.ErrorIs(t, err, errDeclined)
		require.ErrorContains(t, err, "the reboot of h stops PostgreSQL")

		postgres = "10.79.0.40"
		_, err = w.rebootAll(t.Context(), dir)
		require.NoError(t, err, "a managed database causes no question")
		require.Equal(t, []int{1, 1, 1, 1}, w.rebootCounts())
	})
}

func TestRebootWaitsUntilABalancerWouldUseTheHostAgain(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.machines["h"].readyTime = 20 * time.Minute
		_, err := w.rebootAll(t.Context(), dir)
		require.ErrorContains(t, err, "a load balancer sends it no requests")
		require.Equal(t, []int{0, 0, 0, 1}, w.rebootCounts())
		_, err = w.rebootAll(t.Context(), dir)
		require.NoError(t, err)
		require.Equal(t, []int{1, 1, 1, 1}, w.rebootCounts())
	})
}

func TestRebootTimeoutIncludesTheLoadBalancerDelay(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.machines["h"].readyTime = 5 * time.Minute
		in := w.open(dir)
		in.Fleet.Folder.BalancerWait = 4 * time.Minute
		_, err := reboot.Run(t.Context(), in.Fleet, []string{"h"}, reboot.Options{Wait: 2 * time.Minute})
		require.NoError(t, err)
		require.Equal(t, []int{0, 0, 0, 1}, w.rebootCounts())
	})
}

func TestRollingRebootStopsIfAMachineStaysDown(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.machines["c"].staysDown = true
		for range 2 {
			_, err := w.rebootAll(t.Context(), dir)
			require.ErrorContains(t, err, "c is not back in service after 15m0s: the machine does not answer")
			require.Equal(t, []int{0, 0, 1, 1}, w.rebootCounts())
		}
		w.machines["c"].staysDown, w.machines["c"].lostStandby = false, true
		_, err := w.rebootAll(t.Context(), dir)
		require.ErrorContains(t, err, "1 of 2 standbys of PostgreSQL are streaming")

		w.machines["c"].lostStandby = false
		time.Sleep(24 * time.Hour)
		result, err := w.rebootAll(t.Context(), dir)
		require.NoError(t, err)
		require.Equal(t, reboot.Result{Hosts: []string{"h", "c", "a", "b"}}, result)
		require.Equal(t, []int{1, 1, 2, 2}, w.rebootCounts(), "a run of yesterday is not continued")
	})
}

func TestLocalMachineIsRebootedLastWithoutWaitingForIt(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.machines["h"].local = true
		result, err := w.rebootAll(t.Context(), dir)
		require.NoError(t, err)
		require.Equal(t, reboot.Result{Hosts: []string{"c", "a", "b", "h"}, Local: "h"}, result)
		require.True(t, w.machines["h"].stopping())
		require.NoFileExists(t, filepath.Join(dir, "reboot.json"))
	})
}

func TestDisruptiveRebootIsRefusedOrNeedsConfirmation(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		ctx := t.Context()
		rebootAll := func() error { _, err := w.rebootAll(ctx, dir); return err }
		w.machines["c"].lostStandby = true
		w.refuses(dir, "b cannot be rebooted now: PostgreSQL would be down", rebootAll)
		w.machines["c"].power = power{reboots: 1, staysDown: true}
		w.refuses(dir, "a cannot be rebooted now: the quorum needs 2", rebootAll)
		w.machines["c"].power = power{}
		w.machines["c"].LostLog = true
		w.refuses(dir, "the daemon on c could not start again", rebootAll)
		w.machines["c"].LostLog = false
		owner := w.machines["h"].Owner
		w.machines["h"].Owner = "h of another fleet"
		w.refuses(dir, "installed already", rebootAll)
		w.machines["h"].Owner = owner

		w.oneServer = true
		w.refuses(dir, "the reboot of a stops site/live (it has one host)", rebootAll)
		w.refuses(dir, "\nh (192.0.2.104) serves site/live (example.org)\nc (192.0.2.99) serves no site\n", rebootAll)
		accept := reboot.Options{Wait: time.Hour, Settle: time.Minute, Confirm: func(string) error { return nil }}
		_, err := reboot.Run(ctx, w.open(dir).Fleet, []string{"a"}, accept)
		require.NoError(t, err)

		// The operator confirms only the outages that are predicted at the start. If a new one is predicted later, the reboot must not go ahead.
		w.oneServer, w.machines["c"].aptUntil = false, time.Now().Add(time.Minute)
		in := w.open(dir)
		in.Fleet.Note = func(string, ...any) { w.oneServer = true }
		_, err = reboot.Run(ctx, in.Fleet, []string{"c"}, accept)
		require.ErrorContains(t, err, "c cannot be rebooted now: the reboot would stop the daemon")
		require.Equal(t, []int{1, 0, 0, 0}, w.rebootCounts())
	})
}

func TestFleetCommandsSkipAnOfflineMachine(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		ctx, h := t.Context(), w.machines["h"]
		var leftOut []string
		open := func() apply.Command {
			in := w.open(dir)
			in.Fleet.LeftOut = func(host string) { leftOut = append(leftOut, host) }
			return in
		}
		delete(w.machines, "h")
		// The command skips a switched-off machine only if that machine has connected to the daemons before.
		// This one never has, so the command fails.
		w.refuses(dir, "h: cannot be inspected", func() error { return w.apply(ctx, dir) })

		w.off = map[string]*memoryMachine{"h": h}
		w.refuses(dir, "h: cannot be inspected", func() error { return open().Apply(ctx, []string{"h"}) })
		w.refuses(dir, "h: cannot be inspected", func() error { _, err := open().ApplyAll(ctx, setup.Fleet{Agents: []string{"h"}}); return err })
		_, err := open().ApplyAll(ctx, setup.Fleet{DeployHosts: []string{"spare"}})
		require.NoError(t, err)
		require.True(t, w.machines["spare"].Runs(setup.KeeperUnit))
		in := open()
		require.NoError(t, in.Apply(ctx, in.Fleet.Folder.Machines()))
		require.NoError(t, in.Renew(ctx, in.Fleet.Folder.Machines(), true))
		require.Equal(t, []string{"h", "h", "h"}, leftOut)

		w.machines["h"], w.off = h, nil
		require.NoError(t, w.apply(ctx, dir))
		w.requireCurrent(dir)
	})
}

func TestPromptWarnsThatAHostMayBeServingIfDaemonsAreDown(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.lose()
		require.Equal(t, []string{"h (192.0.2.104) may be serving sites; the daemons cannot say which"}, w.open(dir).Fleet.Describe(t.Context(), []string{"h"}))
	})
}
