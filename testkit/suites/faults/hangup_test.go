//go:build e2e

// This file tests that all of a fleet's processes survive SIGHUP.

package faults

import (
	"bytes"
	"context"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestProcessesSurviveSIGHUP(t *testing.T) {
	// Catch SIGHUP here, so that the fleet's processes start with its default action. Under nohup they would otherwise inherit it as ignored.
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, syscall.SIGHUP)
	defer signal.Stop(caught)
	w := scenario.Start(t, fleet.Options{Nodes: 1, Agents: 1, Hosts: 1})
	runJob := func() {
		run := w.Accepted(t, 0, fleet.ShellRun("job", 1, "true"))
		ctx, cancel := context.WithTimeout(t.Context(), scenario.Bound)
		defer cancel()
		_, err := w.WaitRun(ctx, run.ID)
		require.NoError(t, err)
	}
	runJob()
	type process interface {
		PID() int
		LogFile() string
	}
	for name, p := range map[string]process{"daemon": w.Nodes()[0], "agent": w.Agents()[0], "link": w.Hosts()[0].Link, "keeper": w.Hosts()[0].Keeper} {
		pid := p.PID()
		require.Positive(t, pid, name)
		for sent := 1; sent <= 2; sent++ {
			require.NoError(t, syscall.Kill(pid, syscall.SIGHUP), name)
			require.Eventually(t, func() bool {
				text, _ := os.ReadFile(p.LogFile())
				return bytes.Count(text, []byte("SIGHUP is ignored")) == sent
			}, time.Minute, 10*time.Millisecond, name)
		}
	}
	runJob()
}
