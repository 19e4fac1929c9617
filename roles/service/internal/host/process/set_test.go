// This file tests process restarts, and the order in which workers are replaced. It uses a fake Machine that simulates processes with timers.

package process

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// timers is a fake machine. A command's only argument is how long it runs, and stopping it takes five seconds.
type timers struct {
	Machine
	exit error

	mu     sync.Mutex
	events []string
}

func (m *timers) Values(model.Revision) (map[string]string, error) { return nil, nil }
func (m *timers) ReservePort() (int, func(), error)                { return 1, func() {}, nil }

func (m *timers) note(event string, c Command) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = append(m.events, event+" "+c.Env["FORGEYARD_VERSION"])
}

func (m *timers) Run(ctx context.Context, c Command) error {
	m.note("start", c)
	defer m.note("end", c)
	c.Started()
	lifetime, _ := time.ParseDuration(c.Argv[0])
	select {
	case <-time.After(lifetime):
	case <-ctx.Done():
		<-time.After(5 * time.Second)
	}
	return m.exit
}

// harness wraps a Set for tests, and runs its event loop on the test's own goroutine.
type harness struct {
	*Set
	machine *timers
}

func newHarness(t *testing.T, exit error) harness {
	m, dir := &timers{exit: exit}, folder.Folder(t.TempDir())
	runner := &Runner{Folder: dir, Machine: m, Secrets: m, Output: output.NewLog(dir.Output(), output.Limits{})}
	h := harness{NewSet(Config{Loop: eventloop.New(t.Context()), Runner: runner, Logger: slog.New(slog.DiscardHandler)}), m}
	t.Cleanup(func() {
		for u := range h.Units() {
			h.Stop(u)
		}
		h.ArrangeWorkers(nil, false)
		h.cfg.Loop.Wait()
		runner.Output.Close()
	})
	return h
}

func (h harness) runFor(d time.Duration, workers *wire.Instance) {
	for end, over := time.Now().Add(d), false; !over; {
		h.cfg.Loop.Settle(func() { h.ArrangeWorkers(workers, false); over = h.cfg.Loop.Due(end) })
		if !over {
			h.cfg.Loop.Next()
		}
	}
}

func workers(version, lifetime string, copies int) *wire.Instance {
	s := model.Service{Processes: map[string]model.Process{"jobs": {Run: []string{lifetime}}}}
	return &wire.Instance{ID: version, Revision: model.NewRevision(version, nil, s, model.Settings{Count: map[string]int{"jobs": copies}})}
}

func TestWorkersStartOnlyAfterTheOldOnesHaveEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, old, next := newHarness(t, nil), workers("1", "24h", 2), workers("2", "24h", 1)
		h.runFor(time.Minute, old)
		require.True(t, h.WorkersAre(old, IsSteady))
		require.True(t, h.ArrangeWorkers(next, true))
		require.False(t, h.WorkersAre(next, IsHealthy))
		h.runFor(time.Minute, next)
		require.True(t, h.WorkersAre(next, IsSteady))
		h.machine.mu.Lock()
		defer h.machine.mu.Unlock()
		require.Equal(t, []string{"start 1", "start 1", "end 1", "end 1", "start 2"}, h.machine.events)
	})
}

func TestWorkerExitCountsAsAnInstanceFault(t *testing.T) {
	for name, c := range map[string]struct {
		lifetime string
		exit     error
		problem  string
	}{
		"keeps running":              {"24h", nil, ""},
		"exits with 0 after a while": {"20s", nil, ""},
		"crashes":                    {"20s", ExitError{Code: 1}, "jobs.1: run: exit status 1"},
		"exits with 0 at once":       {"1s", nil, "jobs.1: run: exit status 0"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, i := newHarness(t, c.exit), workers("1", c.lifetime, 1)
				h.Start(*i)
				h.runFor(time.Minute, i)
				require.Equal(t, c.problem, h.Unit(i.ID).Status().Problem)
				var r wire.Report
				h.ReportWorkers(&r, h.Unit(i.ID), i)
				require.Equal(t, c.problem != "", r.Restarts > 0)
			})
		})
	}
}

func TestProblemOfACrashingWorkerNamesTheFirewallsRuleOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wayOut, uses = wire.Blocked + ": the way out", wire.Blocked + ": uses.redis"
		h, i := newHarness(t, ExitError{Code: 1}), workers("1", "1s", 1)
		h.Start(*i)
		h.runFor(time.Minute, i)
		serving, worker := h.Unit(i.ID), h.workers["jobs.1"]
		serving.status.Blocked, serving.status.CutOff = wayOut+"; "+uses, true
		worker.status.Blocked = wayOut // It crashes before its slower test of uses has ended.
		worker.fault(ExitError{Code: 1})
		var r wire.Report
		h.ReportWorkers(&r, serving, i)
		require.Equal(t, "1: jobs.1: exit status 1; "+wayOut+"; "+uses, r.Problem)
		require.True(t, r.Warnings[0].Uses)
	})
}
