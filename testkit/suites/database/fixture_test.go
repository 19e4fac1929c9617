//go:build e2e

// This file sets up a fleet under load, and the operator's command line for it.

package database

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

const (
	patience = 90 * time.Second
	poll     = 20 * time.Millisecond
)

type site struct {
	*fleet.Fleet
	t   *testing.T
	exe string
}

// newDir creates a temporary directory whose path is short enough for Unix sockets. The directory is kept if the test fails.
func newDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "fydb")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(dir, 0o711))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	return dir
}

func start(t *testing.T, o fleet.Options) *site {
	o.Binary = product.Binary(t)
	o.Agents, o.Env = 1, append(o.Env, fleet.CheapJobs, "FORGEYARD_LEASE_TTL=10s")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	f, err := fleet.Start(ctx, o)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		require.NoError(t, f.Stop(ctx))
	})
	return &site{Fleet: f, t: t, exe: o.Binary}
}

// load submits a small run every 100 ms until the returned stop function is called. That function returns the acknowledged runs.
func (s *site) load() (stop func() []string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var acknowledged []string
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if run, err := s.Submit(ctx, i, fleet.ShellRun("load", 1, "echo done")); err == nil {
				acknowledged = append(acknowledged, run.ID)
			}
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
	stop = func() []string { cancel(); wg.Wait(); return acknowledged }
	s.t.Cleanup(func() { stop() })
	return stop
}

// cli runs a command over the first daemon's administration socket.
func (s *site) cli(args ...string) (out string, code int) { return s.cliOn(s.Nodes()[0], args...) }

// cliOn runs the command line against one node's administration socket.
func (s *site) cliOn(node *fleet.Node, args ...string) (out string, code int) {
	cmd := exec.Command(s.exe, args...)
	cmd.Env = append(os.Environ(), "FORGEYARD_ENDPOINTS=unix://"+filepath.Join(node.DataDir(), "admin.sock"))
	text, err := cmd.CombinedOutput()
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) {
		require.NoError(s.t, err)
	}
	return string(text), cmd.ProcessState.ExitCode()
}

func (s *site) count(sql string, args ...any) (n int) {
	require.NoError(s.t, s.Query(s.t.Context(), sql, args, &n))
	return n
}

func (s *site) leases() int { return s.count("SELECT count(*) FROM forge.leases") }

// awaitLease waits until the scheduler grants one more lease, and returns how long that took.
func (s *site) awaitLease() time.Duration {
	began := time.Now()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	require.NoError(s.t, s.WaitLeases(ctx, s.leases()+1))
	return time.Since(began)
}

func (s *site) ready() (n int) {
	for _, node := range s.Nodes() {
		if resp, err := http.Get(node.Endpoint() + "/readyz"); err == nil {
			if _ = resp.Body.Close(); resp.StatusCode == http.StatusOK {
				n++
			}
		}
	}
	return n
}

// awaitRefusal waits until `cluster doctor` reports the given error code and no daemon is ready. It then checks that a new run is refused.
func (s *site) awaitRefusal(code string) {
	require.Eventually(s.t, func() bool {
		out, _ := s.cli("cluster", "doctor", "--short")
		return strings.Contains(out, "("+code+")") && strings.Contains(out, "forgeyard cluster recover database") && s.ready() == 0
	}, patience, poll)
	out, exit := s.cli("run", "submit", "--", "true")
	require.NotZero(s.t, exit)
	require.Contains(s.t, out, code)
}

// recover runs the single command with which an operator recovers the database.
func (s *site) recover() {
	leader, err := s.Leader(s.t.Context())
	require.NoError(s.t, err)
	nodes := s.Nodes()
	follower := nodes[(slices.Index(nodes, leader)+1)%len(nodes)] // Use a follower, because an operator rarely happens to be on the leader's machine.
	out, exit := s.cliOn(follower, "cluster", "recover", "database", "--confirm", s.Cluster().String())
	require.Zero(s.t, exit, out)
	s.awaitLease()
}

// settle waits for all jobs, and checks that no attempt was started twice.
func (s *site) settle() fleet.Verdict {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	require.NoError(s.t, s.WaitTerminal(ctx))
	v, err := s.Check(ctx)
	require.NoError(s.t, err)
	return v
}
