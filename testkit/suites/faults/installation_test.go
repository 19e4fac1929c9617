//go:build e2e

// This file sets up a fleet for upgrade tests. The fleet starts with the binary of an earlier Forgeyard version, which the test then replaces.

package faults

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// installation is a fleet that the test operates with the CLI under test. Its processes start through
// a symlink to the binary, as they do on a real machine.
type installation struct {
	operator
	link, previous, current string
}

func startReleased(t *testing.T, previous string, options fleet.Options) installation {
	dir, err := os.MkdirTemp("", "fyt") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	current := scenario.Binary(t)
	o := installation{operator{t: t, exe: current}, filepath.Join(t.TempDir(), "forgeyard"), previous, current}
	o.install(previous)
	options.Dir, options.Binary = dir, o.link
	o.Fleet, err = fleet.Start(t.Context(), options)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, o.Stop(context.Background())) })
	return o
}

func (o installation) oldCLI() operator { return operator{o.t, o.Fleet, o.previous} }

func (o installation) install(binary string) {
	require.NoError(o.t, os.RemoveAll(o.link))
	require.NoError(o.t, os.Symlink(binary, o.link))
}

// replace restarts a daemon on a binary.
func (o installation) replace(n *fleet.Node, binary string) {
	o.t.Helper()
	o.install(binary)
	o.restart(n)
	o.awaitReady(n)
}

// replaceKeeper restarts the first host's link on the installed binary, and lets its keeper hand over to that.
func (o installation) replaceKeeper() {
	h := o.Hosts()[0]
	require.NoError(o.t, errors.Join(h.Link.Kill(), h.Link.Start(), syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2)))
	o.await("the keeper has handed over", func() bool {
		log, _ := os.ReadFile(h.Keeper.LogFile())
		return strings.Contains(string(log), "took over from the last binary")
	})
	o.awaitKeeper()
}

func (o operator) awaitKeeper() {
	o.await("the keeper has connected", func() bool {
		hosts, _ := o.try("host", "list", "-o", "json")
		return strings.Contains(hosts, `"present": true`) && strings.Contains(hosts, `"external-databases"`)
	})
}

func (o operator) awaitReady(n *fleet.Node) {
	o.t.Helper()
	o.await(n.Name+" is ready", func() bool { return n.Call(o.t.Context(), http.MethodGet, "/readyz", nil, nil) == nil })
}

// leaderLast returns the daemons in the order of an upgrade.
func (o operator) leaderLast() []*fleet.Node {
	leader := o.leader()
	return append(slices.DeleteFunc(o.Nodes(), func(n *fleet.Node) bool { return n == leader }), leader)
}

// unwrapped undoes the CLI's line breaks.
func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }
