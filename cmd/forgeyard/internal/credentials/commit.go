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

// Commit commits a Raft command and waits for this daemon to apply it. It fails unless feature version
// 3 is active, and uses `what` to name the operation in that error.
func (c *Committer) Commit(ctx context.Context, what string, command fsm.Command) error {
	if err := cluster.RequireFeature(c.backend.View().View, fsm.Feature3, what); err != nil {
		return err
	}
	proposal, err := fsm.EncodeProposal(fsm.Proposal{Request: cluster.NewRequestID(), Command: command}) // The request ID makes a retry harmless.
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	index, err := c.call.Do(ctx, proposal)
	if err == nil {
		await(ctx, c.backend, func(v fsm.View) bool { return v.Index >= index })
	}
	return err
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
