// This file contains the leader loop, which establishes leadership by committing an epoch and then proposes the
// planner's commands.

package actors

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The pause between a failed proposal and the next doubles from proposalBackoff to proposalBackoffMax.
const (
	proposalBackoff    = 50 * time.Millisecond
	proposalBackoffMax = time.Second
)

// establishTimeout is how long a newly elected leader may take to commit its leadership epoch. It is long enough for two attempts to time out.
// After that, the leader must transfer leadership. The commit can keep failing if the node's binary is outdated, or if the node is not a member.
const establishTimeout = 2*cluster.DefaultRequestTimeout + time.Second

// leaderLoop plans and proposes role assignments for as long as this node leads the term.
func (l *leadership) leaderLoop() error {
	if !l.establishLeadership() {
		return nil
	}
	planner := l.sys.cfg.NewPlanner()
	for l.leading() {
		view := l.sys.cfg.Backend.View()
		if !l.established(view) {
			return nil // Another node has become the leader.
		}
		var seen uint64
		reports := l.sys.cfg.Backend.Reports()
		for _, cmd := range planner.Plan(view, reports, l.sys.cfg.Now()) {
			commit, ok := l.propose(fsm.Proposal{Request: cluster.NewRequestID(), Command: cmd})
			if !ok {
				break // Stop proposing and plan again, because the view has changed or nothing can be committed now.
			}
			seen = max(seen, commit.Index)
		}
		pace := l.sys.cfg.Tick
		if seen == 0 && planner.Settled(view, reports) {
			pace = l.sys.cfg.Reload
		}
		if !l.wait(seen, pace) {
			return nil
		}
	}
	return nil
}

// establishLeadership proposes this leadership's epoch until the view shows it. After an unknown outcome it retries
// with the same request id, so the command applies once. If the view has changed in the meantime, it builds a new
// proposal instead.
func (l *leadership) establishLeadership() bool {
	var p fsm.Proposal
	began := l.sys.cfg.Now()
	for l.leading() {
		view := l.sys.cfg.Backend.View()
		if l.established(view) {
			l.sys.log.Info("this node is now the coordination leader", "term", l.term, "epoch", view.LeaderEpoch.Epoch)
			return true
		}
		if waited := l.sys.cfg.Now().Sub(began); waited > establishTimeout {
			l.transferLeadership(view, waited)
			began = l.sys.cfg.Now()
		}
		applied := uint64(0)
		if l.announced(view) {
			begin := fsm.BumpEpoch{
				Term: l.term, ExpectedEpoch: view.LeaderEpoch.Epoch,
				Node: l.sys.self.Node, Incarnation: l.sys.self.Incarnation,
			}
			if p.Command != begin {
				p = fsm.Proposal{Request: cluster.NewRequestID(), Command: begin}
			}
			commit, _ := l.propose(p)
			applied = commit.Index
		}
		if !l.wait(applied, l.sys.cfg.Tick) {
			return false
		}
	}
	return false
}

// transferLeadership transfers leadership to another member, or logs an error if there is none.
func (l *leadership) transferLeadership(view cluster.View, waited time.Duration) {
	reason := fmt.Sprintf("the leader has not committed its epoch %s after its election", waited.Round(time.Second))
	if !l.announced(view) {
		reason = fmt.Sprintf("this process is still not registered as a member %s after its election", waited.Round(time.Second))
	}
	if slices.ContainsFunc(view.Members, func(m fsm.Member) bool { return m.Node != l.sys.self.Node }) {
		l.sys.stepDown(reason)
		return
	}
	l.sys.log.Error("this node cannot start acting as the leader, and no other member could take over", "term", l.term, "reason", reason)
}

// announced reports whether the committed view lists this process as its node's current incarnation. The leader must wait
// for that before proposing its epoch. An earlier proposal would be rejected, but would still add an entry to the Raft log.
func (l *leadership) announced(view cluster.View) bool {
	m, member := view.Member(l.sys.self.Node)
	return member && m.Incarnation == l.sys.self.Incarnation
}

func (l *leadership) established(v cluster.View) bool {
	return v.LeaderEpoch.Term == l.term && v.Leader == l.sys.self.Node && v.LeaderInc == l.sys.self.Incarnation
}

func (l *leadership) leading() bool {
	leadership, ok := l.sys.cfg.Backend.Leadership()
	return ok && leadership.Term == l.term && l.ctx.Err() == nil
}

func (l *leadership) propose(p fsm.Proposal) (cluster.Commit, bool) {
	ctx, cancel := context.WithTimeout(l.ctx, cluster.DefaultRequestTimeout)
	defer cancel()
	commit, err := l.sys.cfg.Backend.Propose(ctx, p)
	if err == nil {
		l.rec.endStreak()
		l.retry.Reset()
	} else if l.ctx.Err() == nil {
		Entry{l.sys, l.rec}.Failed(err)
		l.sys.log.Warn("a command that the leader proposed has failed", "term", l.term, "command", typeName(p.Command), "error", err)
		// Back off before proposing again. A rejected command is still appended to the Raft log, which changes the view
		// and would wake this loop immediately.
		_ = l.retry.Sleep(l.ctx) // The error is ignored, because the caller checks whether the leadership was cancelled.
	}
	return commit, err == nil
}

// wait blocks until the next wake-up, or for at most pace. It then waits until this node's view includes the given Raft log index. Planning
// from an older view would propose the commands that were just committed a second time. wait returns false if this node's leadership has ended.
func (l *leadership) wait(index uint64, pace time.Duration) bool {
	again := tasks.NewTicker(pace)
	defer again.Stop()
	for {
		select {
		case <-l.wake:
		case <-again.C:
		case <-l.ctx.Done():
			return false
		}
		if l.sys.cfg.Backend.View().Index >= index {
			return true
		}
	}
}
