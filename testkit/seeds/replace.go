// This file replaces a node whose disk is lost: it is removed, and a new node joins and is promoted.

package seeds

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/history"
)

// memberTimeout is the timeout for removing the old node, and again for promoting the new one.
const memberTimeout = 4 * time.Minute

// replace starts a new node to replace one whose disk was lost. In the background, it removes the old
// node and makes the new one a voter as soon as the cluster allows.
func (w *world) replace(gone *bubble.Node) {
	n := w.fleet.Replace(gone)
	w.side.Go(func() {
		var token membership.Token
		w.until("token: "+n.Name, func(ctx context.Context, i int) error {
			var added model.Added
			_, err := w.node(i).Ask(ctx, http.MethodPost, "/v1/cluster/add", nil, model.AddRequest{Node: n.ID, Name: n.Name}, &added)
			token = membership.Token(added.Token)
			return err
		})
		select {
		case w.nemesis.asked <- func() { w.tokens[n] = token; w.start(n) }:
		case <-w.ctx.Done():
			return
		}
		if w.until("removed: "+gone.Name, func(ctx context.Context, i int) error { return w.removeMember(ctx, w.node(i).Coordination(), gone.ID) }) {
			w.until("recorded as removed: "+gone.Name, func(ctx context.Context, _ int) error { return w.recordRemoved(ctx, gone.ID) })
		}
		promoted := w.until("promoted: "+n.Name, func(ctx context.Context, i int) error {
			_, err := w.node(i).Ask(ctx, http.MethodPost, "/v1/cluster/promote", nil, model.PromoteRequest{Node: n.ID.String()}, nil)
			return err
		})
		if promoted {
			w.tally.Add(LoseDisk, 1)
		}
	})
}

// recordRemoved records in the history that a node was removed, and may no longer act.
func (w *world) recordRemoved(ctx context.Context, gone fsm.NodeID) error {
	c, err := pgx.Connect(ctx, w.fleet.Database.Super) // Open a separate connection, because w.super may be used only by the test's goroutine.
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(context.WithoutCancel(ctx)) }()
	return history.AddRemoved(ctx, c, gone.String())
}

// until calls act with each daemon in turn, until a call succeeds.
func (w *world) until(what string, act func(ctx context.Context, i int) error) bool {
	ctx, cancel := context.WithTimeout(w.ctx, memberTimeout)
	defer cancel()
	var err error
	for i := 0; ctx.Err() == nil; i++ {
		if err = act(ctx, i); err == nil {
			w.note("%s", what)
			return true
		}
		pass(ctx, tryAgain)
	}
	if w.ctx.Err() == nil {
		w.problem("it did not happen within %s: %s: %v", memberTimeout, what, err)
	}
	return false
}

// removeMember removes a lost node through the leader, one membership step at a time. It skips the steps that an earlier attempt has completed.
func (w *world) removeMember(ctx context.Context, engine cluster.Backend, gone fsm.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	node, ok := engine.(interface {
		RemoveServer(context.Context, fsm.NodeID) error
	})
	if !ok {
		return fmt.Errorf("%T removes nobody", engine)
	}
	engine = w.grants.Watch(engine)
	propose := func(c fsm.Command) error {
		_, err := engine.Propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: c})
		return err
	}
	v, err := engine.LinearizableView(ctx)
	if err != nil {
		return err
	}
	for _, state := range []fsm.MemberState{fsm.Draining, fsm.Leaving} {
		m, known := v.Member(gone)
		if !known {
			return nil
		}
		if m.State >= state || m.State == fsm.Joining {
			continue
		}
		if err := propose(fsm.UpdateMember{Node: gone, ExpectedIncarnation: m.Incarnation, State: state}); err != nil {
			return err
		}
	}
	if err := node.RemoveServer(ctx, gone); err != nil {
		return err
	}
	if v, err = engine.LinearizableView(ctx); err != nil {
		return err
	}
	m, _ := v.Member(gone)
	return propose(fsm.RemoveMember{ExpectedConfig: v.Config, Node: gone, Force: m.State == fsm.Joining})
}
