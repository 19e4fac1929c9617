//go:build e2e

// This file measures what 1,000 connected agents cost one daemon.

package benchmarks

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	manyAgents = 1000
	// agentsAtOnce is how many agents connect together; a daemon takes 64 handshakes at a time.
	agentsAtOnce = 50
	// manyAgentsFor is how long the daemon is observed: two heartbeats of each agent.
	manyAgentsFor = 20 * time.Second
	// noAgents makes a fleet start without agents.
	noAgents = -1
)

// BenchmarkManyAgents connects 1,000 agents to one daemon process. Each has its own certificate and socket and
// holds one running job, whose lease its heartbeats extend. It reports the daemon's highest resident memory and its CPU share.
func BenchmarkManyAgents(b *testing.B) {
	f := startFleetWith(b, fleet.Options{Nodes: 1, Agents: noAgents})
	daemon := f.Nodes()[0]
	alone := resident(b, daemon.PID())
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Second)
	var agents sync.WaitGroup
	defer agents.Wait()
	defer cancel()

	var running atomic.Int32
	hold := runner.ExecutorFunc(func(ctx context.Context, _ runner.Task, _ io.Writer) runner.Exit {
		running.Add(1)
		defer running.Add(-1)
		<-ctx.Done()
		return runner.Exit{}
	})
	addr, dir := agentSocket(b, daemon), b.TempDir()
	for i := range manyAgents {
		id := fmt.Sprintf("agent-%04d", i)
		a, err := runner.NewAgent(runner.AgentConfig{
			Endpoints: []string{addr}, Dialer: runner.QUIC{Endpoint: agentEndpoint(b, f, id)}, Dir: filepath.Join(dir, id), Slots: 1, Executor: hold,
		})
		require.NoError(b, err)
		agents.Go(func() {
			if err := a.Run(ctx); err != nil {
				b.Error(err)
			}
		})
		if (i+1)%agentsAtOnce == 0 {
			awaitCount(ctx, b, f, i+1, `SELECT count(*) FROM forge.agents WHERE link IS NOT NULL`)
		}
	}
	_, err := f.Submit(ctx, 0, fleet.ShellRun("held", manyAgents, "true"))
	require.NoError(b, err)
	require.Eventually(b, func() bool { return running.Load() == manyAgents }, 15*time.Second, 10*time.Millisecond)

	began, before, most := time.Now(), cpuTime(b, daemon.PID()), 0.0
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for ; time.Since(began) < manyAgentsFor; <-tick.C {
		most = max(most, resident(b, daemon.PID()))
	}
	used := 100 * (cpuTime(b, daemon.PID()) - before).Seconds() / time.Since(began).Seconds()
	var beating int
	require.NoError(b, f.Query(ctx, `SELECT count(*) FROM forge.leases WHERE state = 'active' AND heartbeat_at > accepted_at + interval '5 s'`, nil, &beating))
	require.Equal(b, manyAgents, beating, "leases that heartbeats have extended")
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(most, "MiB")
	b.ReportMetric(used, "cpu-%")
	b.Logf("%d agents: at most %.0f MiB resident (%.0f MiB without agents), %.1f %% of a core", manyAgents, most, alone, used)
}

// agentSocket returns the address on which daemon n listens for agents. Connecting to it bypasses the test fleet's network relay.
func agentSocket(b *testing.B, n *fleet.Node) string {
	config, err := os.ReadFile(filepath.Join(filepath.Dir(n.DataDir()), "forgeyard.ron"))
	require.NoError(b, err)
	found := regexp.MustCompile(`agents: \(\s*listen: "([^"]+)"`).FindSubmatch(config)
	require.NotNil(b, found, "%s", config)
	return string(found[1])
}

// agentEndpoint opens an agent's socket with the limits of `forgeyard agent`.
func agentEndpoint(b *testing.B, f *fleet.Fleet, id string) *transport.Endpoint {
	issued, err := f.Authority().Issue(pki.Subject{Cluster: f.Cluster(), Kind: pki.KindAgent, ID: id}, pki.Validity{})
	require.NoError(b, err)
	identity, err := issued.Identity(f.Authority())
	require.NoError(b, err)
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(b, err)
	e, err := transport.Listen(transport.Config{
		Conn: conn, Identity: identity, Limits: transport.Limits{Idle: 1500 * time.Millisecond, KeepAlive: 500 * time.Millisecond},
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: f.Cluster(), ID: id, ProtocolMin: 1, ProtocolMax: 1}
		},
	})
	require.NoError(b, err)
	b.Cleanup(func() { _ = e.Close() })
	return e
}

// awaitCount waits until a query returns want.
func awaitCount(ctx context.Context, b *testing.B, f *fleet.Fleet, want int, sql string) {
	b.Helper()
	conn, err := pgx.Connect(ctx, f.DSN(postgres.Superuser)) // Use one connection for all polls, because opening one costs as much as a short job.
	require.NoError(b, err)
	defer conn.Close(ctx)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for have := -1; have != want; <-tick.C {
		require.NoError(b, conn.QueryRow(ctx, sql).Scan(&have), "%s: %d of %d", sql, have, want)
	}
}
