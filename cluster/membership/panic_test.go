// This file tests that a panic in a goroutine of this package is logged or reaches the caller. It does not end the process.

package membership

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// brokenEngine panics whenever it is asked whether it leads.
type brokenEngine struct {
	Engine
	asked atomic.Int32
}

func (*brokenEngine) Changes() (<-chan struct{}, func()) { return nil, func() {} }

func (e *brokenEngine) Leadership() (cluster.Leadership, bool) {
	e.asked.Add(1)
	panic("test panic")
}

// brokenControl panics in its calls until it is repaired.
type brokenControl struct {
	voters
	repaired atomic.Bool
}

func (c *brokenControl) Call(ctx context.Context, to fsm.NodeID, family transport.Family, method string, req, resp any) error {
	if !c.repaired.Load() {
		panic("test panic")
	}
	return c.voters.Call(ctx, to, family, method, req, resp)
}

func (*brokenControl) CallAddr(context.Context, string, transport.Family, string, any, any) (transport.Peer, error) {
	panic("test panic")
}

// brokenFollower is a fake follower that knows a leader, and panics when its view is read for the second time.
type brokenFollower struct{ reads atomic.Int32 }

func (*brokenFollower) Self() cluster.Identity                 { return cluster.Identity{} }
func (*brokenFollower) Leadership() (cluster.Leadership, bool) { return cluster.Leadership{}, false }

func (f *brokenFollower) View() cluster.View {
	if f.reads.Add(1) > 1 {
		panic("test panic")
	}
	return cluster.View{KnownLeader: cluster.NewNodeID()}
}

// silentControl is a fake transport whose calls block until their context is done.
type silentControl struct{ voters }

func (silentControl) Call(ctx context.Context, _ fsm.NodeID, _ transport.Family, _ string, _, _ any) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestRepairLoopRestartsAfterAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine, results := &brokenEngine{}, &lastRepair{}
		defer Start(Config{Engine: engine, Control: voters{}, Repairs: results}).Close()
		<-time.After(time.Minute)
		require.InDelta(t, 10, engine.asked.Load(), 6, "it restarts, with a pause that grows")
		require.Equal(t, "panic: test panic", results.Load())
	})
}

func TestAdmissionRetriesAMembershipCheckAfterAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, voter := cluster.NewClusterID(), cluster.NewNodeID()
		control := &brokenControl{voters: voters{voter: true}}
		a := NewAdmission(cluster.Identity{Cluster: c, Node: cluster.NewNodeID()}, nil, nil)
		defer a.Close()
		a.Bind(&knowledge{view: fsm.View{ClusterID: c}, suffrage: raftnode.Suffrage{Voters: []fsm.NodeID{voter}}}, control)
		peer := transport.Peer{Subject: pki.Node(c, cluster.NewNodeID())}
		require.Error(t, a.Admit(peer, transport.FamilyRaft, ""))
		<-time.After(vouchPause)
		control.repaired.Store(true)
		require.Error(t, a.Admit(peer, transport.FamilyRaft, ""), "a round that panicked confirms nothing")
		synctest.Wait()
		require.NoError(t, a.Admit(peer, transport.FamilyRaft, ""))
	})
}

func TestSeedQueryPropagatesAPanic(t *testing.T) {
	j := &Joiner{Control: &brokenControl{}, Seeds: []string{"seed"}}
	require.PanicsWithError(t, "panic: test panic", func() { _ = j.CheckNoCluster(t.Context()) })
}

func TestCallToTheLeaderPropagatesAPanicFromItsBackgroundGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call := NewLeaderCall[int, int](&brokenFollower{}, silentControl{}, "test", nil)
		require.PanicsWithError(t, "panic: test panic", func() { _, _ = call.Do(t.Context(), 0) })
	})
}
