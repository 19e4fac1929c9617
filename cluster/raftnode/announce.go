// This file announces this process to the cluster. It creates the cluster on bootstrap, and after each start commits
// the id of the new process (its incarnation).

package raftnode

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// announceLoop proposes this process's member entry until it is committed. If the entry later shows another
// incarnation, a second process is running with this node's ID. The newer process wins, and this one exits.
func (c *contact) announceLoop() {
	changed, unsubscribe := c.life.changes.Subscribe()
	defer unsubscribe()
	retry := backoff.Pause{First: announceBackoffMin, Limit: announceBackoffMax}
	var logged loggedAnnouncement
	announced := false
	for {
		v := c.replica.view()
		m, member := v.Member(c.cfg.Self.Node)
		current := member && m.Incarnation == c.cfg.Self.Incarnation
		if announced && member && !current {
			e := ErrSuperseded.Because("process %s has replaced process %s under this node id", m.Incarnation, c.cfg.Self.Incarnation)
			c.life.exit(ExitSuperseded, e)
			return
		}
		announced = announced || current

		command := c.announcement(v, m, member)
		wait := tasks.Aligned(announceBackoffMax)
		if delay := logged.delay(command, c.cfg.Now()); delay > 0 {
			wait = delay
		} else if command != nil {
			err := c.propose(command, changed)
			if err == nil || isRefusal(err) {
				logged.record(command, c.cfg.Now())
				if logged.count == announceWarnAfter {
					c.cfg.Logger.Warn("the cluster does not accept this process as a member", "command", command.Kind(), "error", err)
				}
				retry.Reset()
				continue // Start over with the view that includes the entry that was just committed.
			}
			c.cfg.Logger.Debug("this process's registration as a member is not committed yet", "error", err)
			wait = retry.Next()
		}
		pause := time.NewTimer(wait)
		select {
		case <-c.life.running.Done():
			pause.Stop()
			return
		case <-changed:
		case <-pause.C:
		}
		pause.Stop()
	}
}

// loggedAnnouncement records a failed attempt by this node to update its entry in the member list: the command reached the Raft log, but had
// no effect. announceLoop uses the record to back off. It would otherwise spin, because even a rejected command changes the view and wakes it.
type loggedAnnouncement struct {
	command fsm.Command
	count   int
	at      time.Time
}

func (l *loggedAnnouncement) record(command fsm.Command, now time.Time) {
	if command != l.command {
		*l = loggedAnnouncement{command: command}
	}
	l.count++
	l.at = now
}

// delay returns how long to wait before proposing command. There is no delay if it differs from the previous command.
func (l *loggedAnnouncement) delay(command fsm.Command, now time.Time) time.Duration {
	if command == nil || command != l.command {
		return 0
	}
	return l.at.Add(backoff.Delay(l.count-1, announceBackoffMin, announceRefusedMax)).Sub(now)
}

// isRefusal reports whether a proposal failed for a reason that neither a new leader nor a working network would fix.
func isRefusal(err error) bool { return !cluster.KindOf(err).Retryable() }

// announcement returns the next command that this process must propose to register itself in the cluster, or nil if none is needed.
func (c *contact) announcement(v fsm.View, m fsm.Member, member bool) fsm.Command {
	want := c.cfg.Member
	if !v.Initialised() {
		// Any leader of an uninitialised cluster may propose InitCluster, even without Config.Bootstrap. That is safe, because only
		// a bootstrapped node can be such a leader. It lets a node recover from a crash between bootstrapping and InitCluster.
		if _, leads := c.leadership.established(); !leads {
			return nil
		}
		want.Node, want.Incarnation = c.cfg.Self.Node, c.cfg.Self.Incarnation
		want.Role, want.State = fsm.Voter, fsm.Active
		c.founded = true
		return fsm.InitCluster{ClusterID: c.cfg.Self.Cluster, Name: c.cfg.ClusterName, Founder: want}
	}
	if !member {
		return nil
	}
	next := m
	next.Incarnation = c.cfg.Self.Incarnation
	next.Name, next.Endpoint, next.Agents = cmp.Or(want.Name, m.Name), cmp.Or(want.Endpoint, m.Endpoint), cmp.Or(want.Agents, m.Agents)
	next.Protocol, next.Build = cmp.Or(want.Protocol, m.Protocol), cmp.Or(want.Build, m.Build)
	if next == m {
		return c.activation(v)
	}
	return fsm.UpdateMember{
		Node: m.Node, ExpectedIncarnation: m.Incarnation, Incarnation: next.Incarnation,
		Name: next.Name, Endpoint: next.Endpoint, Agents: next.Agents, Protocol: next.Protocol, Build: next.Build,
	}
}

// activation returns the command that activates the next feature version, or nil. Only a cluster that this process has
// just founded activates versions automatically, up to the latest one that it supports. An upgraded cluster never does,
// because activation makes a downgrade impossible.
func (c *contact) activation(v fsm.View) fsm.Command {
	next := max(v.Feature+1, fsm.Feature2) // Feature version 1 is never activated explicitly, so a binary that supports only that version proposes nothing.
	if _, leads := c.leadership.established(); !leads || !c.founded || next > fsm.LatestFeature() || len(v.Members) > 1 || len(v.Unsupporting(next)) > 0 {
		return nil
	}
	return fsm.ActivateFeature{Expected: v.Feature, Feature: v.Feature + 1}
}

// propose commits a command and waits until this node has applied it. The leader replies before the entry is applied here, so
// without the wait announceLoop would read the old view and propose the command again.
func (c *contact) propose(command fsm.Command, changed <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(c.life.running, cluster.DefaultRequestTimeout)
	defer cancel()
	commit, err := c.proposer.propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: command})
	if err != nil {
		return err
	}
	for c.replica.view().Index < commit.Index {
		select {
		case <-ctx.Done():
			return cluster.ErrTimeout.Wrap(ctx.Err(), "Raft entry %d is committed, but this node has not applied it yet", commit.Index)
		case <-changed:
		}
	}
	return nil
}
