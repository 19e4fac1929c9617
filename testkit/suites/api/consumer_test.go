//go:build e2e

// This file runs the Example from the Go module in the folder "consumer" against real daemons. It also kills the daemon that the Example uses.

package api

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestExternalGoClientFollowsALogAcrossAFailover(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "fyapi") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	example, gate := filepath.Join(t.TempDir(), "example"), filepath.Join(dir, "gate")
	out, err := exec.CommandContext(ctx, "go", "test", "-C", "consumer", "-c", "-o", example).CombinedOutput()
	require.NoError(t, err, "%s", out)
	f, err := fleet.Start(ctx, fleet.Options{Dir: dir, Binary: scenario.Binary(t), Agents: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Stop(context.WithoutCancel(ctx))) }()

	leader, err := f.Leader(ctx)
	require.NoError(t, err)
	endpoints := []string{leader.Endpoint()} // List the leader first, so that the client reads the log from it.
	for _, n := range f.Nodes() {
		if n != leader {
			endpoints = append(endpoints, n.Endpoint())
		}
	}
	var verdict strings.Builder
	cmd := exec.CommandContext(ctx, example, "-test.v")
	cmd.Env, cmd.Stdout = append(os.Environ(), "FORGEYARD_ENDPOINTS="+strings.Join(endpoints, ","), "GATE="+gate), &verdict
	progress, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	killed := false
	for lines := bufio.NewScanner(progress); lines.Scan(); {
		t.Log(lines.Text())
		if !killed && lines.Text() == "before the failover" {
			require.NoError(t, leader.Kill())
			require.NoError(t, os.WriteFile(gate, nil, 0o644))
			killed = true
		}
	}
	require.NoError(t, cmd.Wait(), &verdict)
	require.True(t, killed)
	require.Contains(t, verdict.String(), "--- PASS: Example")
}
