// This file measures proposal latency and follower lag. It runs three voters in one process, with the default timers,
// QUIC on loopback and synced logs.

package raftnode

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
)

func votersOnLoopback(b *testing.B) *fleet {
	ca, err := pki.NewAuthority("", pki.AuthorityOptions{})
	require.NoError(b, err)
	f, addresses := newFleet(b), &sync.Map{}
	f.cluster = ca.Cluster()
	plug := func(c *Config) {
		cert, err := ca.Issue(pki.Node(f.cluster, c.Self.Node), pki.Validity{})
		require.NoError(b, err)
		identity, err := cert.Identity(ca)
		require.NoError(b, err)
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		require.NoError(b, err)
		addresses.Store(c.Self.Node, conn.LocalAddr().String())
		hello := transport.Hello{Cluster: f.cluster, ID: c.Self.Node.String(), Incarnation: c.Self.Incarnation, ProtocolMin: 1, ProtocolMax: 1}
		endpoint, err := transport.Listen(transport.Config{
			Conn: conn, Identity: identity, Accept: pki.KindNode, Hello: func() transport.Hello { return hello },
			Admit: func(transport.Peer, transport.Family, string) error { return nil },
		})
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, endpoint.Close()) })
		endpoint.SetResolver(func(n fsm.NodeID) (string, bool) {
			address, ok := addresses.Load(n)
			text, _ := address.(string)
			return text, ok
		})
		c.Timers, c.Control, c.Transport = DefaultTimers(), endpoint, rafttransport.New(rafttransport.Config{Endpoint: endpoint, Self: c.Self.Node})
	}
	f.add().start(bootstrap, plug)
	for range 2 {
		leader, m := f.leader(), f.add()
		m.start(plug)
		f.admit(leader, m)
		f.promote(leader, m)
	}
	b.Cleanup(func() { // This cleanup closes the nodes, which must happen before their endpoints are closed.
		for _, m := range f.nodes {
			m.close()
		}
	})
	return f
}

// proposeMany commits commands one after another. It passes to the callback "each" every command's start time and log index.
func proposeMany(b *testing.B, n *Node, each func(began time.Time, index uint64)) {
	for i := range 1000 {
		command := fsm.SetMaintenance{ExpectedEpoch: n.View().MaintenanceEpoch, State: []fsm.Maintenance{fsm.ReadOnly, fsm.NoReleasePromotion}[i%2]}
		began := time.Now()
		_, err := n.Propose(b.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: command})
		require.NoError(b, err)
		each(began, n.View().Index)
	}
}

func reportPercentiles(b *testing.B, all []time.Duration) {
	slices.Sort(all)
	b.ReportMetric(all[len(all)/2].Seconds()*1000, "p50-ms")
	b.ReportMetric(all[len(all)*99/100].Seconds()*1000, "p99-ms")
}

// BenchmarkProposalLatency measures the time from a proposal on the leader until the leader has applied it.
func BenchmarkProposalLatency(b *testing.B) {
	var took []time.Duration
	proposeMany(b, votersOnLoopback(b).leader().node, func(began time.Time, _ uint64) { took = append(took, time.Since(began)) })
	reportPercentiles(b, took)
}

// BenchmarkFollowerLag measures how much later than the leader a follower shows an entry, under continuous proposals.
func BenchmarkFollowerLag(b *testing.B) {
	f := votersOnLoopback(b)
	leader := f.leader()
	follower := f.nodes[slices.IndexFunc(f.nodes, func(m *member) bool { return m != leader })].node
	type commit struct {
		index uint64
		at    time.Time
	}
	commits, lag := make(chan commit, 1000), []time.Duration{}
	changed, stop := follower.Changes()
	defer stop()
	var watching sync.WaitGroup
	watching.Go(func() {
		for c := range commits {
			for follower.View().Index < c.index {
				select {
				case <-changed:
				case <-time.After(10 * time.Millisecond): // Poll as well, in case a notification was missed.
				}
			}
			lag = append(lag, time.Since(c.at))
		}
	})
	proposeMany(b, leader.node, func(_ time.Time, index uint64) { commits <- commit{index, time.Now()} })
	close(commits)
	watching.Wait()
	reportPercentiles(b, lag)
}
