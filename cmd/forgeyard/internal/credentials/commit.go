// This file commits changes of credentials to Raft.

package credentials

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/fsm"
)

// applyWait bounds the wait for this daemon to apply what the leader has committed.
const applyWait = 2 * time.Second

// Committer commits credential commands through the leader. Each daemon has one.
type Committer struct {
	backend cluster.Backend
	call    *membership.LeaderCall[[]byte, uint64]
}

// NewCommitter returns a Committer and registers the handler that runs on the leader. control is nil on a standalone
// daemon.
func NewCommitter(backend cluster.Backend, control membership.Control) *Committer {
	c := &Committer{backend: backend}
	c.call = membership.NewLeaderCall(backend, control, "credentials", c.serve)
	return c
}

// Commit commits a Raft command and waits for this daemon to apply it.
func (c *Committer) Commit(ctx context.Context, command fsm.Command) error {
	index, err := c.propose(ctx, command)
	if err == nil {
		c.awaitIndex(ctx, index)
	}
	return err
}

// CatchUp returns once this daemon has applied every change that was committed before the call. Call it before a
// change that depends on which credentials exist. Its error makes a client try the next daemon.
func (c *Committer) CatchUp(ctx context.Context) error {
	// Removing a token that cannot exist changes nothing, and the entry's index follows all earlier changes.
	index, err := c.propose(ctx, fsm.RemoveServiceToken{ID: ID("no token")})
	if err != nil {
		return cluster.ErrNoQuorum.Because("this node cannot confirm that its list of tokens is current: %v", err)
	}
	if !c.awaitIndex(ctx, index) {
		return cluster.ErrNoQuorum.Because("this node is behind the leader, so its list of tokens may be outdated")
	}
	return nil
}

// propose commits a command through the leader, and returns the index of its Raft log entry.
func (c *Committer) propose(ctx context.Context, command fsm.Command) (uint64, error) {
	// The request ID makes a retry harmless.
	proposal, err := fsm.EncodeProposal(fsm.Proposal{Request: cluster.NewRequestID(), Command: command})
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	return c.call.Do(ctx, proposal)
}

// awaitIndex reports whether this daemon has applied the entry at index within applyWait.
func (c *Committer) awaitIndex(ctx context.Context, index uint64) bool {
	await(ctx, c.backend, func(v fsm.View) bool { return v.Index >= index })
	return c.backend.View().Index >= index
}

// serve commits a proposal that changes credentials, and returns the index of its Raft log entry. It runs on the leader.
func (c *Committer) serve(ctx context.Context, proposal []byte) (uint64, error) {
	p, _ := fsm.DecodeProposal(proposal) // An invalid proposal has no command, and is rejected below.
	switch p.Command.(type) {
	case fsm.AddServiceToken, fsm.RemoveServiceToken, fsm.SetCutoff:
		done, err := c.backend.Propose(ctx, p)
		return done.Index, err
	}
	return 0, cluster.ErrMalformedCommand.Because("the proposal does not change credentials")
}

// await waits until this daemon's view of the cluster satisfies the predicate, or until applyWait has passed.
func await(ctx context.Context, backend cluster.Backend, has func(fsm.View) bool) {
	ctx, cancel := context.WithTimeout(ctx, applyWait)
	defer cancel()
	changed, stop := backend.Changes()
	defer stop()
	for open := true; open && !has(backend.View().View); {
		select {
		case _, open = <-changed:
		case <-ctx.Done():
			return
		}
	}
}
