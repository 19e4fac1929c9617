// This file builds the member and role tables of a status. Every member and every role gets a row, however little is known about it.

package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

func memberRows(in Input) []MemberRow {
	rows := make([]MemberRow, 0, len(in.View.Members))
	for _, m := range in.View.Members {
		rows = append(rows, memberRow(in, m))
	}
	return rows
}

func memberRow(in Input, m fsm.Member) MemberRow {
	row := MemberRow{
		Node: m.Node, Name: in.name(m.Node), Incarnation: m.Incarnation,
		Self: m.Node == in.Self.Node, Leader: m.Node == in.View.KnownLeader,
		Role: m.Role, State: m.State, LagEntries: -1, ContactMS: -1,
		Endpoint: m.Endpoint, Agents: m.Agents, Protocol: m.Protocol, Build: m.Build,
	}
	if r, ok := in.report(m); ok {
		row.PGWritable, row.Unfit = &r.PGWritable, r.Unfit
		row.DiskFault = r.DiskFault
	}
	if row.Self {
		row.DiskFault = in.View.Condition.DiskFault
	}
	row.Sickness = in.View.Condition.SicknessOf(m.Node)
	row.contact(in)
	if row.DiskFault != "" && row.Health != MemberUnreachable {
		row.Health, row.Reason = MemberLagging, "it cannot store a vote, because "+row.DiskFault
	}
	return row
}

// contact fills in the member's health and the time since it was last heard from. It uses the leader's report if there is one, and
// otherwise this node's own probes. It ignores a contact older than ContactLimit, so that a dead node is not shown as healthy.
func (row *MemberRow) contact(in Input) {
	peer, known := in.peer(row.Node)
	switch {
	case row.Self:
		row.ContactMS = 0
		row.lag(in, peer, known)
	case !in.Facts.From.IsZero() && row.Node == in.Facts.From:
		row.ContactMS, row.LagEntries, row.Health = 0, 0, MemberHealthy
	case known && peer.ContactMS >= 0 && peer.ContactMS <= ContactLimit.Milliseconds():
		row.ContactMS = peer.ContactMS
		row.lag(in, peer, true)
	case known && peer.ContactMS >= 0:
		row.ContactMS, row.Health = peer.ContactMS, MemberUnreachable
		row.Reason = fmt.Sprintf("no answer to the leader for %s", span(time.Duration(peer.ContactMS)*time.Millisecond))
		row.probed(in)
	case known:
		row.Health, row.Reason = MemberUnreachable, "no contact since the leader was elected"
		row.probed(in)
	default:
		row.byProbe(in)
	}
}

func (row *MemberRow) lag(in Input, p PeerFact, known bool) {
	row.Health = MemberHealthy
	switch {
	case row.Leader && row.Self:
		row.LagEntries = 0
	case known && in.Facts.Applied > 0:
		row.LagEntries = max(0, int64(in.Facts.Applied)-int64(p.MatchIndex))
	}
	if row.LagEntries > LagLimit {
		row.Health, row.Reason = MemberLagging, fmt.Sprintf("alive, but %d entries behind the leader", row.LagEntries)
	}
}

// byProbe sets a member's health from this node's own probes. It is used when the leader has reported nothing about the member.
func (row *MemberRow) byProbe(in Input) {
	p, ok := in.probe(row.Node)
	if !ok || p.Since.IsZero() {
		row.Health = MemberUnknown
		return
	}
	if !p.LastOK.IsZero() {
		row.ContactMS = in.Now.Sub(p.LastOK).Milliseconds()
	}
	if p.Err == "" && row.Node == in.View.Leader && !in.current() && in.unconfirmedSince(p.LastOK) {
		// The last probe of the leader succeeded, but the leader has stopped confirming this node's view. It may have died since that probe.
		row.Health, row.Reason = MemberUnknown, "it has stopped confirming that this node's cluster state is current"
		return
	}
	if p.Err == "" {
		row.Health = MemberHealthy
		return
	}
	row.Health = MemberUnreachable
	row.probed(in)
}

// probed replaces the row's Reason with the error of this node's own probe of the member, if that probe has failed.
func (row *MemberRow) probed(in Input) {
	p, ok := in.probe(row.Node)
	if !ok || p.Err == "" {
		return
	}
	row.Reason = p.Err
	if p.LastOK.IsZero() {
		row.Reason += ", never reached by this process"
		return
	}
	row.Reason += fmt.Sprintf(", last reached %s ago", span(in.Now.Sub(p.LastOK)))
}

func roleRows(in Input) []RoleRow {
	rows := make([]RoleRow, 0, len(fsm.Roles()))
	for _, r := range in.View.KnownRoles() {
		rows = append(rows, roleRow(in, r))
	}
	return rows
}

func roleRow(in Input, role fsm.Role) RoleRow {
	g := in.View.Role(role)
	row := RoleRow{
		Role: role, RoleName: in.RoleNames[role], Owner: g.Owner, OwnerName: in.name(g.Owner), Incarnation: g.Incarnation, Epoch: g.Epoch,
		Owned: fact(!g.Vacant()), Fenced: No, Active: No, Backoff: []BackoffRow{},
	}
	if x, ok := in.View.Release(role); ok {
		row.LastRelease = &x
	}
	for _, d := range in.Facts.Backoff {
		if d.Role == role {
			row.Backoff = append(row.Backoff, BackoffRow{Node: d.Node, Name: in.name(d.Node), Failures: d.Failures, LeftMS: d.LeftMS})
		}
	}
	if g.Vacant() {
		row.vacant(in)
		return row
	}
	row.owned(in, g)
	return row
}

func (row *RoleRow) vacant(in Input) {
	switch {
	case row.LastRelease != nil && row.LastRelease.Epoch == row.Epoch:
		row.Why = fmt.Sprintf("%s: %s", row.LastRelease.Code, row.LastRelease.Reason)
	case !registered(in, row.Role):
		row.Unregistered = true
		row.Why = "no reachable node registers this role"
	default:
		row.Why = "not assigned yet"
	}
	for _, b := range row.Backoff {
		row.Why += fmt.Sprintf("; %s gets it again in %s at the earliest (failures: %d)", b.Name, span(time.Duration(b.LeftMS)*time.Millisecond), b.Failures)
	}
}

func (row *RoleRow) owned(in Input, g fsm.RoleGrant) {
	m, _ := in.View.Member(g.Owner)
	r, ok := in.report(m)
	if !ok {
		row.Fenced, row.Active = NotKnown, NotKnown
		row.Why = fmt.Sprintf("%s sends no health reports, so the state of its roles is unknown", row.OwnerName)
		return
	}
	at := cluster.GuardNone
	for _, s := range r.Roles {
		if s.Role == g.Role && s.Epoch == g.Epoch {
			at, row.Failure = s.State, s.Failure
		}
	}
	row.Fenced, row.Active = guardReached(at, cluster.GuardFenced), guardReached(at, cluster.GuardActive)
	switch {
	case row.Failure != "":
		row.Why = "failing: " + row.Failure
	case at == cluster.GuardActive:
		row.Why = "active"
	case g.Epoch < in.View.LeaderEpoch.Epoch:
		row.Why = "assigned by an earlier leader; the current leader will assign it again"
	case !r.PGWritable:
		row.Why = fmt.Sprintf("%s cannot write to PostgreSQL", row.OwnerName)
	case at == cluster.GuardRevoked && !in.current():
		row.Why = "stopped: no quorum confirms that its owner still holds the role"
	case at == cluster.GuardRevoked:
		row.Why = "its epoch was revoked; a new one is being acquired"
	case at == cluster.GuardFenced:
		row.Why = "reconciling with the database"
	case at == cluster.GuardGranted:
		row.Why = "raising the database fence"
	default:
		row.Why = fmt.Sprintf("%s has not started it yet", row.OwnerName)
	}
}

// registered reports whether any node's health report says that it can run the role.
func registered(in Input, role fsm.Role) bool {
	for _, m := range in.View.Members {
		if r, ok := in.report(m); ok && slices.Contains(r.RunnableRoles, role) {
			return true
		}
	}
	return false
}
