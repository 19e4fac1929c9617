// Package rafttransport sends hashicorp/raft's messages over a transport.Endpoint.
package rafttransport

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
	"github.com/hashicorp/raft"
)

// Endpoint is the subset of transport.Endpoint that the Raft transport uses.
type Endpoint interface {
	OpenStream(ctx context.Context, to fsm.NodeID, fam transport.Family) (*transport.Stream, error)
	HandleStream(fam transport.Family, h transport.StreamHandler)
}

// Config describes a Raft transport. Zero durations take their defaults.
type Config struct {
	Endpoint Endpoint
	Self     fsm.NodeID
	// HeartbeatTimeout and ElectionTimeout are Raft's timeouts, and default to 500 ms each. They also serve
	// as the timeouts of heartbeat RPCs and vote RPCs, respectively. The TimeoutNow RPC, which transfers
	// leadership, gets only half of ElectionTimeout, because the leader refuses all writes while it waits.
	HeartbeatTimeout time.Duration
	ElectionTimeout  time.Duration
	// AppendTimeout bounds one AppendEntries (5 s); it must outlast a slow fsync of the follower.
	AppendTimeout time.Duration
	// SnapshotIdle is how long a snapshot transfer may make no progress (10 s). There is no limit on
	// the total time, so that a transfer over a slow link still completes.
	SnapshotIdle time.Duration
	// SnapshotRestore bounds the wait for the follower to restore what it received (60 s).
	SnapshotRestore time.Duration
	Logger          *slog.Logger
	Now             func() time.Time
}

// Transport is a raft.Transport whose addresses are node ids. It refuses every
// message whose header does not carry the id of the sender's certificate.
type Transport struct {
	cfg  Config
	self raft.ServerAddress
	log  *slog.Logger

	ctx    context.Context // cancelled when Close begins
	cancel context.CancelFunc
	rpcs   chan raft.RPC
	work   tasks.Group // calls and handlers in progress

	mu          sync.Mutex
	heartbeat   func(raft.RPC)
	peerStreams map[streamKey]*peerStream

	timeouts atomic.Pointer[timeouts]
	engine   atomic.Pointer[Engine] // nil until SetEngine
	progress progress
	heard    heard
	repeats  repeats
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New returns a Transport, and starts serving the Raft streams that arrive at the endpoint.
func New(cfg Config) *Transport {
	def(&cfg.HeartbeatTimeout, 500*time.Millisecond)
	def(&cfg.ElectionTimeout, 500*time.Millisecond)
	def(&cfg.AppendTimeout, 5*time.Second)
	def(&cfg.SnapshotIdle, 10*time.Second)
	def(&cfg.SnapshotRestore, time.Minute)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	t := &Transport{
		cfg: cfg, self: raft.ServerAddress(cfg.Self.String()), log: cfg.Logger,
		rpcs: make(chan raft.RPC), peerStreams: map[streamKey]*peerStream{},
	}
	t.SetTimeouts(cfg.HeartbeatTimeout, cfg.ElectionTimeout)
	t.progress.init()
	t.heard.init()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	cfg.Endpoint.HandleStream(transport.FamilyRaft, t.serve)
	return t
}

func def(v *time.Duration, d time.Duration) {
	if *v <= 0 {
		*v = d
	}
}

// Consumer returns the channel of requests from other nodes.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// LocalAddr is this node's id.
func (t *Transport) LocalAddr() raft.ServerAddress { return t.self }

// EncodePeer writes an address, which is a node id.
func (t *Transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

// DecodePeer reads an address.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler sets the function that answers heartbeats without the main loop.
func (t *Transport) SetHeartbeatHandler(cb func(raft.RPC)) {
	t.mu.Lock()
	t.heartbeat = cb
	t.mu.Unlock()
}

// AppendEntriesPipeline reports that pipelining is not supported. With the Raft library's defaults, a pipeline can deadlock after a
// follower's disk stalls. Heartbeats then continue, but nothing is replicated. The price of not pipelining is one round trip per batch.
func (t *Transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends log entries or a heartbeat, and records the follower's acknowledgement. Heartbeats use a separate stream.
func (t *Transport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	kind, wait := appendStream, t.cfg.AppendTimeout
	if isHeartbeat(req) {
		kind, wait = heartbeatStream, t.timeouts.Load().heartbeat
	} else {
		t.repeats.wait(t.ctx.Done(), id, req)
	}
	sent, err := t.roundTrip(id, kind, wait, encodeAppend(req), func(b []byte) (raft.RPCHeader, error) {
		return decodeAppendResponse(b, resp)
	})
	if err != nil {
		return err
	}
	switch {
	case resp.Term != req.Term:
	case resp.Success:
		node, err := fsm.ParseNodeID(string(id))
		if err != nil {
			return err
		}
		t.progress.acknowledged(node, req, sent, t.cfg.Now())
		if kind == appendStream {
			t.repeats.acknowledged(id, req)
		}
	case !resp.NoRetryBackoff:
		return errNotStored
	}
	return nil
}

// errNotStored means that a Raft follower's log matches the leader's, but the follower failed to write new entries to
// disk. Reporting this as an ordinary rejection would look like a log conflict to the Raft library. The library would step
// back one entry at a time and finally send a snapshot, and the follower would discard all entries after that snapshot.
var errNotStored = errors.New("the follower could not store the entries; see that daemon's log output for the reason")

// RequestVote asks for a vote.
func (t *Transport) RequestVote(id raft.ServerID, _ raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	_, err := t.roundTrip(id, voteStream, t.timeouts.Load().election, encodeVote(req), func(b []byte) (raft.RPCHeader, error) {
		return decodeVoteResponse(b, resp)
	})
	return err
}

// RequestPreVote asks whether a vote would be given, without raising the term.
func (t *Transport) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	_, err := t.roundTrip(id, voteStream, t.timeouts.Load().election, encodePreVote(req), func(b []byte) (raft.RPCHeader, error) {
		return decodePreVoteResponse(b, resp)
	})
	return err
}

// TimeoutNow tells a node to campaign at once (leadership transfer).
func (t *Transport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	_, err := t.roundTrip(id, voteStream, t.timeouts.Load().election/2, encodeTimeoutNow(req), func(b []byte) (raft.RPCHeader, error) {
		return decodeTimeoutNowResponse(b, resp)
	})
	return err
}

// Confirmed returns the latest time at which this node is known to have been the leader of the given
// term. That is the send time of the newest AppendEntries request that a majority of voters has
// acknowledged, counting this node. It returns zero if there is none. Call it only on that term's leader.
func (t *Transport) Confirmed(term uint64, voters []fsm.NodeID) time.Time {
	return t.progress.confirmed(term, voters, t.cfg.Self, t.cfg.Now())
}

// Peer is what this node, as the leader, knows of another node's log.
type Peer struct {
	Node        fsm.NodeID
	MatchIndex  uint64    // the highest index up to which the node's log is known to match the leader's
	LastContact time.Time // when its last acknowledgement was read (monotonic)
}

// Peers returns the nodes that have acknowledged an append during this node's latest term as leader.
func (t *Transport) Peers() []Peer { return t.progress.peers() }

// Close cancels every call in progress and waits for the handlers of incoming streams. The endpoint stays open. Calling
// it again does nothing.
func (t *Transport) Close() error {
	t.cancel()
	t.mu.Lock()
	peerStreams := t.peerStreams
	t.peerStreams = nil
	t.mu.Unlock()
	t.work.Wait()
	for _, l := range peerStreams {
		l.drop()
	}
	return nil
}

// errClosed is returned after Close.
var errClosed = errors.New("raft transport closed")

// parseNode reads the node id that raft uses as server id and address.
func parseNode(id raft.ServerID) (fsm.NodeID, error) { return fsm.ParseNodeID(string(id)) }

// InstallSnapshot sends a snapshot on its own stream, with the lowest priority. It fails if it makes no progress for SnapshotIdle.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, _ raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if !t.work.Begin() {
		return errClosed
	}
	defer t.work.End()
	return t.sendSnapshot(id, req, resp, data)
}
