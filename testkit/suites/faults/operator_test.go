//go:build e2e

// This file runs the CLI and a steady client against a fleet of processes.

package faults

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/steady"
)

type operator struct {
	t *testing.T
	*fleet.Fleet
	exe string
}

// operatorOf returns an operator whose CLI is the same binary that the fleet's first daemon is running.
func operatorOf(t *testing.T, f *fleet.Fleet) operator {
	exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", f.Nodes()[0].PID()))
	require.NoError(t, err)
	return operator{t, f, exe}
}

// try runs the CLI in the fleet's directory, through the administration sockets.
func (o operator) try(args ...string) (output string, exit int) {
	var sockets []string
	for _, n := range o.Nodes() {
		sockets = append(sockets, "unix://"+filepath.Join(n.DataDir(), "admin.sock"))
	}
	cmd := exec.CommandContext(o.t.Context(), o.exe, args...)
	cmd.Dir, cmd.Env = o.Dir(), []string{"FORGEYARD_ENDPOINTS=" + strings.Join(sockets, ",")}
	text, _ := cmd.CombinedOutput()
	return string(text), cmd.ProcessState.ExitCode()
}

func (o operator) run(args ...string) string {
	o.t.Helper()
	return o.expect(0, "", args...)
}

func (o operator) expect(exit int, text string, args ...string) string {
	o.t.Helper()
	output, got := o.try(args...)
	require.Equal(o.t, exit, got, "forgeyard %v:\n%s", args, output)
	require.Contains(o.t, output, text)
	return output
}

// insist repeats a command until it succeeds.
func (o operator) insist(args ...string) {
	o.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; <-time.After(200 * time.Millisecond) {
		output, exit := o.try(args...)
		if exit == 0 {
			return
		}
		require.True(o.t, time.Now().Before(deadline), "forgeyard %v:\n%s", args, output)
	}
}

func (o operator) await(what string, ok func() bool) {
	o.t.Helper()
	require.Eventually(o.t, ok, time.Minute, 50*time.Millisecond, what)
}

func (o operator) leader() *fleet.Node {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	n, err := o.Leader(ctx)
	require.NoError(o.t, err)
	return n
}

// stop ends a daemon with SIGTERM.
func (o operator) stop(n *fleet.Node) {
	o.t.Helper()
	require.NoError(o.t, n.Terminate())
	o.await(n.Name+" stops", func() bool { return n.State() == "dead" })
}

// restart stops a daemon and starts it again. It returns once every daemon knows the new process and its version, which
// can be later than /readyz or a healthy quorum.
func (o operator) restart(n *fleet.Node) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	incarnation := func(s health.ClusterStatus) (id fsm.IncarnationID) {
		if i := slices.IndexFunc(s.Members, func(m health.MemberRow) bool { return m.Name == n.Name }); i >= 0 {
			id = s.Members[i].Incarnation
		}
		return id
	}
	before, err := n.Status(ctx)
	require.NoError(o.t, err)
	o.stop(n)
	require.NoError(o.t, n.Resume(ctx))
	for _, other := range o.Nodes() {
		_, err := other.WaitStatus(ctx, "the new process of "+n.Name, func(s health.ClusterStatus) bool {
			id := incarnation(s)
			return s.Quorum.Health == health.QuorumHealthy && !id.IsZero() && id != incarnation(before)
		})
		require.NoError(o.t, err)
	}
}

// requests starts a steady client. The returned function stops it and requires that no request failed.
func (o operator) requests() (finish func()) {
	stop, err := steady.Start(o.Fleet)
	require.NoError(o.t, err)
	o.t.Cleanup(func() { stop() })
	return func() {
		sent, failed := stop()
		o.t.Logf("%d requests, %d failed", sent, len(failed))
		require.Empty(o.t, failed)
		require.Greater(o.t, sent, 100)
	}
}
