// This file sends requests to other nodes. Each kind of traffic has one long-lived stream, which carries one request at a time.

package rafttransport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/hashicorp/raft"
)

// streamKind selects a separate stream for each kind of Raft traffic, so that one kind never waits behind another.
type streamKind uint8

const (
	heartbeatStream streamKind = iota
	voteStream
	appendStream
)

// These are the streams' priorities. Heartbeats and votes are sent first, then log entries, then snapshots.
const (
	priorityUrgent   = 0
	priorityAppend   = 2
	prioritySnapshot = 6
)

func (k streamKind) priority() int8 {
	if k == appendStream {
		return priorityAppend
	}
	return priorityUrgent
}

type streamKey struct {
	node fsm.NodeID
	kind streamKind
}

// peerStream is the stream to one node for one kind of traffic. Its channel "turn" acts as a mutex, which is held for the duration of a request.
type peerStream struct {
	turn   chan struct{}
	stream *transport.Stream // nil until the stream is opened; guarded by the lock "turn"
}

// drop closes the stream; the next request opens another.
func (l *peerStream) drop() {
	if l.stream != nil {
		l.stream.Close()
		l.stream = nil
	}
}

// maxStreams limits the number of open streams. A cluster has few voters, and a stream that is left over from a removed node costs little.
const maxStreams = 1024

func (t *Transport) peerStream(k streamKey) (*peerStream, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.peerStreams == nil {
		return nil, errClosed
	}
	l := t.peerStreams[k]
	if l == nil {
		if len(t.peerStreams) >= maxStreams {
			return nil, fmt.Errorf("more than %d raft streams", maxStreams)
		}
		l = &peerStream{turn: make(chan struct{}, 1)}
		t.peerStreams[k] = l
	}
	return l, nil
}

// roundTrip sends a Raft request and reads the response within the given timeout. If the stream turns out to be broken, it retries once
// on a new stream, which is safe because Raft requests are idempotent. It returns the time just before the successful request was sent.
func (t *Transport) roundTrip(
	id raft.ServerID, kind streamKind, wait time.Duration, req []byte, decode func([]byte) (raft.RPCHeader, error),
) (sent time.Time, err error) {
	if !t.work.Begin() {
		return sent, errClosed
	}
	defer t.work.End()
	node, err := parseNode(id)
	if err != nil {
		return sent, err
	}
	ctx, cancel := context.WithTimeout(t.ctx, wait)
	defer cancel()
	l, err := t.peerStream(streamKey{node, kind})
	if err != nil {
		return sent, err
	}
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return sent, fmt.Errorf("raft request to %s: an earlier one is still in progress: %w", node, context.Cause(ctx))
	}
	for {
		fresh := l.stream == nil
		sent, err = t.exchange(ctx, l, node, kind, req, decode)
		if err == nil || isRemote(err) {
			return sent, err
		}
		// Part of a response may still arrive, so the stream cannot be reused.
		l.drop()
		if fresh || ctx.Err() != nil {
			return sent, err
		}
	}
}

// exchange sends one request and reads its response, without retrying. It opens the stream if necessary.
func (t *Transport) exchange(
	ctx context.Context, l *peerStream, node fsm.NodeID, kind streamKind, req []byte, decode func([]byte) (raft.RPCHeader, error),
) (sent time.Time, err error) {
	if l.stream == nil {
		if l.stream, err = t.cfg.Endpoint.OpenStream(ctx, node, transport.FamilyRaft); err != nil {
			return sent, err
		}
		l.stream.SetPriority(kind.priority())
	}
	sent = t.cfg.Now()
	if err := l.stream.WriteFrame(ctx, req); err != nil {
		return sent, err
	}
	b, err := l.stream.ReadFrame(ctx)
	if err != nil {
		return sent, err
	}
	h, err := decode(b)
	if err != nil {
		return sent, err
	}
	if err := checkHeader(h, l.stream.Peer()); err != nil {
		rejectImpersonator(l.stream, err)
		return sent, err
	}
	return sent, nil
}

// checkHeader checks that a message's sender is the holder of the peer's certificate. The legacy fields in which Raft
// repeats the sender are not transmitted.
func checkHeader(h raft.RPCHeader, p transport.Peer) error {
	for _, id := range [][]byte{h.ID, h.Addr} {
		if string(id) != p.Subject.ID {
			return transport.CodeIDMismatch.Because("a raft header names the sender %q, but the connection belongs to %q", id, p.Subject.ID)
		}
	}
	return nil
}

// rejectImpersonator closes the connection of a peer that claimed to be another node.
func rejectImpersonator(s *transport.Stream, err error) {
	var e *transport.Error
	if errors.As(err, &e) {
		s.Reject(e)
	}
}
