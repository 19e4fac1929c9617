// This file tests how a leader computes when a majority last confirmed its leadership. It takes the
// newest append that a majority has acknowledged, and uses the time at which it sent that append.

package rafttransport_test

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// follower answers appends as a test tells it to.
type follower struct {
	*peer
	trans *rafttransport.Transport
	done  chan struct{}
}

// answerer returns a fake follower's response to an append. It may block.
type answerer func(q *raft.AppendEntriesRequest) *raft.AppendEntriesResponse

// follow starts a fake Raft follower on peer p. It answers requests by calling h, until its transport is closed.
func follow(p *peer, h answerer) *follower {
	f := &follower{peer: p, done: make(chan struct{})}
	f.trans = rafttransport.New(rafttransport.Config{Endpoint: p.Endpoint, Self: p.id})
	stop := make(chan struct{})
	f.done = stop
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(p.id.String()), Addr: []byte(p.id.String())}
	f.trans.SetHeartbeatHandler(func(rpc raft.RPC) {
		a := h(rpc.Command.(*raft.AppendEntriesRequest))
		a.RPCHeader = header
		rpc.Respond(a, nil)
	})
	go func() {
		for {
			select {
			case rpc := <-f.trans.Consumer():
				a := h(rpc.Command.(*raft.AppendEntriesRequest))
				a.RPCHeader = header
				rpc.Respond(a, nil)
			case <-stop:
				return
			}
		}
	}()
	return f
}

func (f *follower) stop(t *testing.T) {
	t.Helper()
	close(f.done)
	require.NoError(t, f.trans.Close())
	require.NoError(t, f.Endpoint.Close())
}

func agree(q *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Term: q.Term, Success: true}
}

// lead is a test node that sends AppendEntries requests as a Raft leader would.
type lead struct {
	*peer
	trans *rafttransport.Transport
}

func leading(p *peer, wait time.Duration) *lead {
	return &lead{p, rafttransport.New(rafttransport.Config{
		Endpoint: p.Endpoint, Self: p.id, HeartbeatTimeout: wait, ElectionTimeout: wait, AppendTimeout: wait,
	})}
}

func (l *lead) stop(t *testing.T) {
	t.Helper()
	require.NoError(t, l.trans.Close())
	require.NoError(t, l.Endpoint.Close())
}

// append sends an AppendEntries request in the given term. With prev 0 and no entries, it is a heartbeat.
func (l *lead) append(to fsm.NodeID, term, prev uint64, entries int) error {
	q := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.id.String()), Addr: []byte(l.id.String())},
		Term:      term, PrevLogEntry: prev, PrevLogTerm: min(prev, 1), LeaderCommitIndex: prev,
	}
	for i := range entries {
		q.Entries = append(q.Entries, &raft.Log{Index: prev + uint64(i) + 1, Term: term, Data: []byte("x")})
	}
	return l.trans.AppendEntries(raft.ServerID(to.String()), raft.ServerAddress(to.String()), q, &raft.AppendEntriesResponse{})
}

func TestQuorumConfirmationUsesTheSendTimeOfTheAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := netsim.New(5)
		sim.Delay(time.Millisecond, time.Millisecond)
		ca, dir := authority(t), &directory{addr: map[fsm.NodeID]string{}}
		node := func(addr string) *peer { return open(t, ca, dir, newID(), sim.Listen(addr)) }
		l := leading(node("10.0.0.1:1"), 30*time.Second)
		thaw := make(chan struct{})
		quick := follow(node("10.0.0.2:1"), agree)
		paused := follow(node("10.0.0.3:1"), func(q *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
			<-thaw // Block like a paused process, whose requests wait in its buffers.
			return agree(q)
		})
		denies := follow(node("10.0.0.4:1"), func(q *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
			return &raft.AppendEntriesResponse{Term: q.Term + 1}
		})
		defer func() {
			for _, f := range []*follower{quick, paused, denies} {
				f.stop(t)
			}
			l.stop(t)
		}()
		three := []fsm.NodeID{l.id, quick.id, paused.id}

		require.True(t, l.trans.Confirmed(1, three).IsZero(), "nobody has acknowledged anything")
		require.WithinDuration(t, time.Now(), l.trans.Confirmed(1, []fsm.NodeID{l.id}), 0, "a single voter confirms itself")
		require.True(t, l.trans.Confirmed(1, nil).IsZero())

		require.NoError(t, l.append(quick.id, 1, 0, 0)) // The first append establishes the connection.
		before := time.Now()
		require.NoError(t, l.append(quick.id, 1, 0, 0))
		require.Equal(t, 2*time.Millisecond, time.Since(before))
		require.True(t, before.Equal(l.trans.Confirmed(1, three)), "the send time, not the time of the answer")

		// With five voters, one response is not a majority.
		require.True(t, l.trans.Confirmed(1, append(three, newID(), newID())).IsZero())
		// Acknowledgements from nodes that are not voters do not count.
		require.True(t, l.trans.Confirmed(1, []fsm.NodeID{l.id, paused.id, newID()}).IsZero())
		// The leader does not count its own acknowledgement if it is not a voter.
		require.True(t, before.Equal(l.trans.Confirmed(1, []fsm.NodeID{quick.id})))

		// A paused follower answers ten seconds late. Its answer confirms leadership only as of the time when the append was sent.
		sent := time.Now()
		late := make(chan error, 1)
		go func() { late <- l.append(paused.id, 1, 0, 0) }()
		<-time.After(10 * time.Second)
		two := []fsm.NodeID{l.id, paused.id}
		require.True(t, l.trans.Confirmed(1, two).IsZero())
		close(thaw)
		require.NoError(t, <-late)
		confirmed := l.trans.Confirmed(1, two)
		require.WithinDuration(t, sent, confirmed, 100*time.Millisecond, "connecting took what is above zero")
		require.Greater(t, time.Since(confirmed), 9*time.Second)

		// An append must not confirm leadership if the follower rejected it, or if it belongs to another Raft term.
		require.NoError(t, l.append(denies.id, 1, 0, 0))
		require.True(t, l.trans.Confirmed(1, []fsm.NodeID{l.id, denies.id}).IsZero())
		require.True(t, l.trans.Confirmed(2, two).IsZero())

		// An append with log entries also confirms leadership, and advances the follower's match index. A later heartbeat must not lower that index.
		require.NoError(t, l.append(quick.id, 1, 7, 3))
		require.NoError(t, l.append(quick.id, 1, 0, 0))
		peers := l.trans.Peers()
		require.Len(t, peers, 2)
		for _, p := range peers {
			if p.Node == quick.id {
				require.Equal(t, uint64(10), p.MatchIndex)
				require.True(t, time.Now().Equal(p.LastContact))
			}
		}

		// A new term discards all acknowledgements from the previous term.
		require.NoError(t, l.append(quick.id, 2, 0, 0))
		require.Len(t, l.trans.Peers(), 1)
		require.Zero(t, l.trans.Peers()[0].MatchIndex)
		require.True(t, l.trans.Confirmed(1, two).IsZero())
		require.False(t, l.trans.Confirmed(2, three).IsZero())
		require.NoError(t, l.append(quick.id, 1, 7, 3))
		require.Zero(t, l.trans.Peers()[0].MatchIndex)
	})
}

// If a follower rejects an append because its disk failed, the transport returns an error. Otherwise the
// leader would assume a log conflict, and resend earlier entries. Other rejections are passed on unchanged.
func TestFollowerDiskFailureIsNotTreatedAsALogConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := netsim.New(5)
		ca, dir := authority(t), &directory{addr: map[fsm.NodeID]string{}}
		l := leading(open(t, ca, dir, newID(), sim.Listen("10.0.0.1:1")), time.Second)
		var answer raft.AppendEntriesResponse
		f := follow(open(t, ca, dir, newID(), sim.Listen("10.0.0.2:1")), func(*raft.AppendEntriesRequest) *raft.AppendEntriesResponse { return &answer })
		defer func() { f.stop(t); l.stop(t) }()
		for _, c := range []struct {
			raft.AppendEntriesResponse
			fails bool
		}{
			{raft.AppendEntriesResponse{Term: 3, Success: true}, false},
			{raft.AppendEntriesResponse{Term: 3, NoRetryBackoff: true}, false},
			{raft.AppendEntriesResponse{Term: 4}, false},
			{raft.AppendEntriesResponse{Term: 3}, true},
		} {
			answer = c.AppendEntriesResponse
			require.Equal(t, c.fails, l.append(f.id, 3, 7, 1) != nil, "%+v", answer)
		}
	})
}

// Each kind of request times out at its own deadline.
func TestEachRequestTimesOutAtItsOwnDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := netsim.New(6)
		ca, dir := authority(t), &directory{addr: map[fsm.NodeID]string{}}
		l := leading(open(t, ca, dir, newID(), sim.Listen("10.0.0.1:1")), 400*time.Millisecond)
		defer l.stop(t)
		// This node never reads its Raft requests.
		p := open(t, ca, dir, newID(), sim.Listen("10.0.0.2:1"))
		deaf := rafttransport.New(rafttransport.Config{Endpoint: p.Endpoint, Self: p.id})
		defer func() {
			require.NoError(t, deaf.Close())
			require.NoError(t, p.Close())
		}()
		id, addr := raft.ServerID(p.id.String()), raft.ServerAddress(p.id.String())
		h := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.id.String()), Addr: []byte(l.id.String())}
		for name, c := range map[string]struct {
			bound time.Duration
			call  func() error
		}{
			"TimeoutNow": {200 * time.Millisecond, func() error {
				return l.trans.TimeoutNow(id, addr, &raft.TimeoutNowRequest{RPCHeader: h}, &raft.TimeoutNowResponse{})
			}},
			"RequestVote": {400 * time.Millisecond, func() error {
				return l.trans.RequestVote(id, addr, &raft.RequestVoteRequest{RPCHeader: h, Term: 1}, &raft.RequestVoteResponse{})
			}},
			"RequestPreVote": {400 * time.Millisecond, func() error {
				return l.trans.RequestPreVote(id, addr, &raft.RequestPreVoteRequest{RPCHeader: h, Term: 1}, &raft.RequestPreVoteResponse{})
			}},
			"heartbeat":     {400 * time.Millisecond, func() error { return l.append(p.id, 1, 0, 0) }},
			"AppendEntries": {400 * time.Millisecond, func() error { return l.append(p.id, 1, 1, 1) }},
			"unknown node":  {0, func() error { return l.append(newID(), 1, 1, 1) }},
		} {
			began := time.Now()
			require.Error(t, c.call(), name)
			require.Equal(t, c.bound, time.Since(began), name)
		}

		// Close cancels the calls that are waiting.
		got := make(chan error, 1)
		go func() { got <- l.append(p.id, 1, 1, 1) }()
		synctest.Wait()
		began := time.Now()
		require.NoError(t, l.trans.Close())
		require.Error(t, <-got)
		require.Zero(t, time.Since(began))
		require.Error(t, l.append(p.id, 1, 0, 0), "closed")
	})
}

// The transfer target never receives the request. The leader must resume within two election timeouts.
func TestLeaderResumesAfterAnUnansweredLeadershipTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := netsim.New(7)
		sim.Delay(time.Millisecond, 2*time.Millisecond)
		addrs := []string{"10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"}
		ms, _, _ := trio(t, 0, bubbleTimer, func(i int) net.PacketConn { return sim.Listen(addrs[i]) })
		defer func() {
			for _, m := range ms {
				m.stop(t)
			}
		}()
		l := leader(t, ms)
		apply(t, l, 3)
		target := ms[0]
		if target == l {
			target = ms[1]
		}
		sim.CutOneWay(l.Addr().String(), target.Addr().String())
		began := time.Now()
		require.Error(t, l.raft.LeadershipTransferToServer(raft.ServerID(target.id.String()), raft.ServerAddress(target.id.String())).Error())
		sim.HealAll()
		require.Eventually(t, func() bool {
			return leader(t, ms).raft.Apply([]byte("x"), time.Second).Error() == nil
		}, time.Minute, 5*time.Millisecond)
		require.Less(t, time.Since(began), 5*bubbleTimer)
	})
}
