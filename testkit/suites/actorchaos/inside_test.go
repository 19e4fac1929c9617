// This file tests panics in the middle of work, in a fleet of three: inside transactions, inside calls between daemons
// and inside fan-outs.

package actorchaos

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const injected = "an injected panic"

// tripwire makes a goroutine panic when it reads from PostgreSQL or reads the clock, if its stack matches a pattern.
type tripwire struct {
	mu    sync.Mutex
	armed []*regexp.Regexp
}

// arm sets up one injected panic. Its arguments are substrings that the stack trace must contain, from the innermost function outwards.
func (w *tripwire) arm(parts ...string) {
	for i := range parts {
		parts[i] = regexp.QuoteMeta(parts[i])
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.armed = append(w.armed, regexp.MustCompile("(?s)"+strings.Join(parts, ".*")))
}

// left returns the planted panics that have not fired yet.
func (w *tripwire) left() []*regexp.Regexp {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.armed)
}

func (w *tripwire) cross() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.armed) == 0 {
		return
	}
	var callers [64]uintptr
	var stack strings.Builder
	for _, pc := range callers[:runtime.Callers(2, callers[:])] {
		stack.WriteString(runtime.FuncForPC(pc-1).Name() + " ")
	}
	if i := slices.IndexFunc(w.armed, func(r *regexp.Regexp) bool { return r.MatchString(stack.String()) }); i >= 0 {
		w.armed = slices.Delete(w.armed, i, i+1)
		panic(injected)
	}
}

type wiredConn struct {
	net.Conn
	wire *tripwire
}

func (c wiredConn) Read(p []byte) (int, error) {
	c.wire.cross()
	return c.Conn.Read(p)
}

// wires holds the triggers with which a test injects panics into the daemons.
type wires struct {
	postgres, clock tripwire
	log             panics
}

func (w *wires) equip(out *daemon.Outside) {
	dial := out.Postgres
	out.Postgres = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return wiredConn{c, &w.postgres}, nil
	}
	out.Logger = slog.New(&w.log)
	out.Now = func() time.Time {
		w.clock.cross()
		return time.Now()
	}
}

// inFlight names the pgx function that appears in a goroutine's stack while it waits for a transaction's reply.
const inFlight = "pgx/v5.(*pipelineBatchResults).Close"

func TestDaemonsSurvivePanicsDuringWork(t *testing.T) {
	sample.Long(t)
	var w wires
	withBusyFleet(t, 3, w.equip, func(d busyDaemon) {
		t := d.t // the bubble's testing.T
		victims := []struct{ row, function string }{
			// These entries make one worker of each worker pool panic. The pool that sends commit statuses is
			// tested in suites/builds instead, because this fleet has no forge.
			{"roles/SourceCoordinator/*/observe/", "(*observer).poll"},
			{"roles/SourceCoordinator/*/build/", "(*Coordinator).advance"},
			{"roles/ReleaseCoordinator/*/promote/", "release/internal/coordinator.(*workers).start"},
			{"roles/ReleaseCoordinator/*/notify/", "Notifier.deliver"},
			{"roles/DeploymentCoordinator/*/certificates/", "issuer.(*attempt)"},
			{"roles/DeploymentCoordinator/*/rollouts/", "(*run).storeStep"},
			{"roles/DeploymentCoordinator/*/tasks/", "(*taskRun).storeCommands"},
			// These entries make loops panic while their workers are running.
			{"roles/DeploymentCoordinator/*/rollouts", "(*focus).read"},
			{"roles/SchedulerLeader/*/lease", "(*Scheduler).LeaseBatch"},
			// These entries make the daemon's background services panic.
			{"services/host-links", "(*exchanger).exchange"},
			{"services/agent-sessions/", "(*Sessions).apply"},
		}
		for _, victim := range victims {
			w.postgres.arm(inFlight, victim.function)
		}
		for began := time.Now(); len(w.postgres.left()) > 0; <-time.After(100 * time.Millisecond) {
			require.Less(t, time.Since(began), 40*time.Second, "no panic in %v", w.postgres.left())
		}
		<-time.After(time.Second)
		for _, victim := range victims {
			row := regexp.MustCompile("^" + strings.Replace(victim.row, "*", `\d+`, 1) + "$")
			if strings.HasSuffix(victim.row, "/") {
				row = regexp.MustCompile(strings.TrimSuffix(row.String(), "$"))
			}
			require.True(t, slices.ContainsFunc(w.log.all(), row.MatchString), "no panic of %s is in the log: %v", victim.row, w.log.all())
		}

		doctor := func() (report diagnosis.Report, status int) {
			status, _ = d.node.Ask(t.Context(), http.MethodGet, "/v1/cluster/doctor", nil, nil, &report)
			return report, status
		}
		w.clock.arm("doctor.(*Examiner).viewFacts", "doctor.(*Examiner).describe", "transport.(*Endpoint).serveCall")
		report, _ := doctor()
		require.Empty(t, w.clock.left(), "no call between daemons has panicked")
		require.Contains(t, evidenceOf(report), injected, "the caller learns of the panic")

		w.postgres.arm("(*Store).startQuery", "doctor.ReadDatabase")
		_, status := doctor()
		require.Empty(t, w.postgres.left(), "no fan-out has panicked")
		require.Equal(t, http.StatusInternalServerError, status, "the panic of a fan-out fails its request")
		report, status = doctor()
		require.Equal(t, http.StatusOK, status)
		require.NotContains(t, evidenceOf(report), injected)
	}, func(d busyDaemon) {
		for _, n := range d.Nodes {
			require.Empty(d.t, n.Ended(), n.Name)
		}
	})
}

func evidenceOf(report diagnosis.Report) (all string) {
	for _, f := range report.Findings() {
		all += f.Evidence + "\n"
	}
	return all
}
