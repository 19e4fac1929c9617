// This file contains the pure predicates that decide whether a member may be stopped, drained, removed or promoted.

package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// Reachable is the set of members that answer, can store a vote and keep up with the log.
type Reachable map[fsm.NodeID]bool

// QuorumOf counts the voters of a view.
func QuorumOf(v fsm.View, up Reachable) model.Quorum { return count(v.Members, up) }

func count(members []fsm.Member, up Reachable) (q model.Quorum) {
	for _, m := range members {
		if m.Role != fsm.Voter {
			continue
		}
		q.Voters++
		if up[m.Node] {
			q.Reachable++
		}
		if up[m.Node] && m.State == fsm.Active {
			q.Available++
		}
	}
	q.Needed = q.Voters/2 + 1
	q.CanLose = max(0, q.Available-q.Needed)
	return q
}

// CanStop checks whether the nodes can be stopped at the same time. In the result, After.Holds() reports whether Raft would keep its quorum.
// Allowed is stricter, because it assumes that drained voters stop too. Stopping a nonvoter or an unreachable node is always allowed.
func CanStop(v fsm.View, up Reachable, nodes ...fsm.NodeID) model.Verdict {
	left, costsVote := Reachable{}, false
	for _, m := range v.Members {
		stops := slices.Contains(nodes, m.Node)
		left[m.Node] = up[m.Node] && !stops
		costsVote = costsVote || stops && up[m.Node] && m.Role == fsm.Voter
	}
	out := newVerdict(v, up, count(v.Members, left), nodes...)
	if out.Allowed && costsVote && !out.After.Safe() {
		return costsQuorum(out, "stopping", v, up, nodes...)
	}
	return out
}

// CanDrain reports whether it is safe to drain a member. A drained member may be stopped at any time,
// so draining is allowed only if stopping would be. Draining an already drained member is allowed.
func CanDrain(v fsm.View, up Reachable, node fsm.NodeID) model.Verdict {
	m, _ := v.Member(node)
	after := changed(v, node, func(m *fsm.Member) { m.State = fsm.Draining })
	out := newVerdict(v, up, count(after, up), node)
	switch {
	case !out.Allowed:
	case !out.Before.Holds():
		return noQuorum(out, v, up)
	case m.State == fsm.Joining:
		return refuse(out, "wait until it is active, or remove it", "%s is still joining", Name(m))
	case m.Role == fsm.Voter && m.State == fsm.Active && up[node] && !out.After.Safe():
		return costsQuorum(out, "draining", v, up, node)
	}
	return out
}

// CanRemove decides whether a member may be removed. An unreachable voter may be removed only if force
// is true. The quorum checks apply even with force.
func CanRemove(v fsm.View, up Reachable, node fsm.NodeID, force bool) model.Verdict {
	m, _ := v.Member(node)
	after := slices.DeleteFunc(slices.Clone(v.Members), func(m fsm.Member) bool { return m.Node == node })
	out := newVerdict(v, up, count(after, up), node)
	switch {
	case !out.Allowed:
	case !out.Before.Holds():
		return noQuorum(out, v, up)
	case m.Role != fsm.Voter:
	case out.After.Voters == 0:
		return refuse(out, "add and promote another node first", "%s is the only voter", Name(m))
	case !up[node] && !force && m.State != fsm.Leaving:
		return refuse(out, "if it is lost for good: forgeyard cluster remove --force "+Name(m), "%s is unreachable and cannot be drained", Name(m))
	case up[node] && !out.After.Safe():
		return costsQuorum(out, "removing", v, up, node)
	default:
		warnOfEvenCount(&out)
	}
	return out
}

// CanPromoteLearner checks whether the quorum rules allow a learner to become a voter. It does not
// check the learner's replication progress, which only the leader knows; see CanPromote.
func CanPromoteLearner(v fsm.View, up Reachable, node fsm.NodeID) model.Verdict {
	m, _ := v.Member(node)
	after := changed(v, node, func(m *fsm.Member) { m.Role = fsm.Voter })
	out := newVerdict(v, up, count(after, up), node)
	out.LeaderMoves, out.RolesMove = false, nil
	switch {
	case !out.Allowed, m.Role == fsm.Voter:
	case !out.Before.Holds():
		return noQuorum(out, v, up)
	case m.Role != fsm.Learner || m.State != fsm.Active || !up[node]:
		return refuse(out, ErrNotReady.Hint, "only an active, reachable learner is promoted; %s is %s", Name(m), describe(m, up))
	case !out.After.Safe():
		return costsQuorum(out, "promoting", v, up, node)
	default:
		warnOfEvenCount(&out)
	}
	return out
}

// Name is a member's name, or its id when it has none.
func Name(m fsm.Member) string { return m.Label() }

func changed(v fsm.View, node fsm.NodeID, change func(*fsm.Member)) []fsm.Member {
	members := slices.Clone(v.Members)
	for i := range members {
		if members[i].Node == node {
			change(&members[i])
		}
	}
	return members
}

// newVerdict creates the Verdict for a membership change, before any quorum check. It refuses the change only if one of the nodes is not a member.
func newVerdict(v fsm.View, up Reachable, after model.Quorum, nodes ...fsm.NodeID) model.Verdict {
	out := model.Verdict{Allowed: true, Before: QuorumOf(v, up), After: after, LeaderMoves: slices.Contains(nodes, v.Leader)}
	for _, n := range nodes {
		if _, known := v.Member(n); !known {
			return refuse(out, ErrNoMember.Hint, "node %s is not a member of the cluster", n)
		}
	}
	for _, g := range v.Roles {
		if slices.Contains(nodes, g.Owner) {
			out.RolesMove = append(out.RolesMove, g.Role)
		}
	}
	return out
}

func refuse(v model.Verdict, hint, format string, args ...any) model.Verdict {
	v.Allowed, v.Reason, v.Hint = false, fmt.Sprintf(format, args...), hint
	return v
}

func noQuorum(v model.Verdict, view fsm.View, up Reachable) model.Verdict {
	return refuse(v, "bring voters back; if they are lost for good, the cluster must be recovered",
		"there is no quorum: %d of %d voters are reachable and %d are needed%s", v.Before.Reachable, v.Before.Voters, v.Before.Needed, missing(view, up))
}

func costsQuorum(v model.Verdict, verb string, view fsm.View, up Reachable, nodes ...fsm.NodeID) model.Verdict {
	var names []string
	for _, n := range nodes {
		m, _ := view.Member(n)
		names = append(names, Name(m))
	}
	others, hint := missing(view, up, nodes...), model.ErrUnsafe.Hint
	if others == "" {
		hint = "a fleet needs three voters to lose one, and five to lose two: add and promote more nodes first"
	}
	return refuse(v, hint, "%s %s would leave %d of %d voters available, and the quorum needs %d%s",
		verb, strings.Join(names, " and "), v.After.Available, v.After.Voters, v.After.Needed, others)
}

func warnOfEvenCount(v *model.Verdict) {
	switch n := v.After.Voters; {
	case n <= 2:
		v.Warnings = append(v.Warnings, fmt.Sprintf("with a voter count of %d, losing any voter stops the cluster", n))
	case n%2 == 0:
		v.Warnings = append(v.Warnings, fmt.Sprintf("%d voters survive no more failures than %d", n, n-1))
	}
}

// missing lists the unavailable voters in parentheses, for a message. It returns "" if all are available.
func missing(v fsm.View, up Reachable, except ...fsm.NodeID) string {
	var out []string
	for _, m := range v.Members {
		switch {
		case m.Role != fsm.Voter || slices.Contains(except, m.Node):
		case !up[m.Node]:
			out = append(out, Name(m)+" is unreachable or cannot store a vote")
		case m.State != fsm.Active:
			out = append(out, Name(m)+" is "+strings.ToLower(m.State.String()))
		}
	}
	if out == nil {
		return ""
	}
	return " (" + strings.Join(out, ", ") + ")"
}

func describe(m fsm.Member, up Reachable) string {
	text := strings.ToLower(m.Role.String() + ", " + m.State.String())
	if !up[m.Node] {
		text += ", unreachable"
	}
	return text
}
