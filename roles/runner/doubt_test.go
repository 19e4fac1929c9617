// This test covers an agent whose daemon stops responding.

package runner_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/runnertest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// cable relays packets between one client and a server until the flag cut is set. It returns the address that the client should dial.
func cable(t *testing.T, server net.Addr, cut *atomic.Bool) string {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	var passing sync.WaitGroup
	t.Cleanup(func() { _ = conn.Close(); passing.Wait() })
	passing.Go(func() {
		var client net.Addr
		for packet := make([]byte, 64<<10); ; {
			n, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			to := client
			if from.String() != server.String() {
				client, to = from, server
			}
			if !cut.Load() {
				_, _ = conn.WriteTo(packet[:n], to)
			}
		}
	})
	return conn.LocalAddr().String()
}

// noticing is a log writer that records whether a given message was logged.
type noticing struct {
	slog.Handler
	message string
	seen    *atomic.Bool
}

func (noticing) Enabled(context.Context, slog.Level) bool { return true }

func (n noticing) Handle(_ context.Context, r slog.Record) error {
	n.seen.CompareAndSwap(false, r.Message == n.message)
	return nil
}

func TestAgentFailsOverOnceASecondDaemonConfirmsTheFailure(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	ca, err := pki.NewAuthority("", pki.AuthorityOptions{})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var cut, lost, left atomic.Bool
	var asked atomic.Int32
	daemon := func(node string) net.Addr {
		e := runnertest.Endpoint(t, ca, pki.Node(ca.Cluster(), cluster.NewNodeID()), pki.KindAgent)
		s := runner.NewSessions(runner.SessionsConfig{
			Store: p.store, Node: node, Timing: quick, Transfers: newMemoryStore(), Patience: 100 * time.Millisecond,
			Lost: func(doubted string) bool { asked.Add(1); return doubted == "first" && lost.Load() },
		})
		runner.Attach(e, s)
		running.Go(func() { _ = s.Run(ctx) })
		return e.Addr()
	}
	ex := newGate()
	a, err := runner.NewAgent(runner.AgentConfig{
		Endpoints: []string{cable(t, daemon("first"), &cut), daemon("second").String()},
		Dialer:    runner.QUIC{Endpoint: runnertest.Endpoint(t, ca, pki.Subject{Cluster: ca.Cluster(), Kind: pki.KindAgent, ID: "a"}, "")},
		Dir:       t.TempDir(), Slots: 1, Executor: ex, Timing: quick, Logger: slog.New(noticing{slog.DiscardHandler, "leaving a daemon", &left}),
	})
	require.NoError(t, err)
	running.Go(func() { _ = a.Run(ctx) })
	at := func(node string) func() bool {
		return func() bool { return one[int](p, `SELECT count(*) FROM forge.agents WHERE node = $1`, node) == 1 }
	}
	require.Eventually(t, at("first"), soon, 5*time.Millisecond)
	lease := p.lease("a", nil)
	require.Eventually(t, func() bool { return ex.starts(lease) == 1 }, soon, time.Millisecond)

	cut.Store(true)
	before := asked.Load()
	require.Eventually(t, func() bool { return asked.Load() > before+3 }, soon, time.Millisecond)
	require.False(t, left.Load(), "silence alone moves no agent")
	lost.Store(true)
	require.Eventually(t, at("second"), soon, 5*time.Millisecond)
	require.True(t, left.Load(), "it did not wait for its connection to time out")
	ex.let()
	p.awaitLeaseState(lease, "done")
	require.Equal(t, 1, ex.starts(lease))
}
