// Package placement decides which process owns which role. It is
// pure: the coordination leader executes what it returns.
package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// The time limits of placement.
const (
	// ReportFresh is how old a node's report may be for the node to be given a role.
	ReportFresh = time.Second
	// StartWait is how long a new leader waits for health reports before it looks for another node to run
	// a role. It applies only if the leader cannot run the role itself.
	StartWait = 300 * time.Millisecond
	// HandOverWait is how long the leader keeps its roles after its node is drained. The wait gives it
	// time to transfer leadership, which moves all of its roles in a single epoch change.
	HandOverWait = time.Second
	// PostgresGrace is how long a role's owner may be unable to write to PostgreSQL. After that, the role moves to a node that can write.
	PostgresGrace = 5 * time.Second
)

// Input is everything a plan depends on.
type Input struct {
	View         fsm.View
	Self         fsm.NodeID           // the planning node; it plans only while View names it as leader
	Reports      []cluster.NodeReport // newest report of each node, this one included
	Now          time.Time            // monotonic
	LeadingSince time.Time            // when this leadership began
	Backoff      Backoff              // the result of the previous plan; zero at first
	Condition    cluster.Condition    // the health of the disk, timers and daemons, as the planning node sees it
}

// Plan returns at most one Raft command per role, and the Backoff for the next call. It does not modify its input. Each
// command names the epoch that it expects to replace, so the state machine rejects it if the role has changed in the meantime.
func Plan(in Input) (cmds []fsm.Command, next Backoff) {
	if in.View.Leader != in.Self || in.View.LeaderEpoch.Epoch == 0 {
		return nil, in.Backoff
	}
	p := planner{Input: in, reports: make(map[fsm.NodeID]cluster.NodeReport, len(in.Reports))}
	for _, r := range in.Reports {
		p.reports[r.Node] = r
	}
	p.Backoff = in.Backoff.observe(&p)
	for _, role := range in.roles() {
		if cmd := p.decide(role); cmd != nil {
			cmds = append(cmds, cmd)
		}
	}
	return cmds, p.Backoff
}

// roles returns the roles that need an owner. The built-in roles always do. If the feature version
// allows custom roles, a custom role is included if it has ever been granted or if some node can run it.
func (in Input) roles() []fsm.Role {
	roles := in.View.KnownRoles()
	for _, r := range in.Reports {
		for _, role := range r.RunnableRoles {
			if role.Custom() && in.View.Feature >= role.Feature() && !slices.Contains(roles, role) {
				roles = append(roles, role)
			}
		}
	}
	slices.Sort(roles)
	return roles
}

// Settled reports whether the role placement is stable: the plan cannot change until the view changes or a role exceeds InactiveBound. That is the
// case only if this node is Active, can write to PostgreSQL, and holds every runnable role. Otherwise the plan can change as time passes. For
// example, another node that holds a role may stop responding, or a vacant role may be waiting for node reports or a backoff. Settled ignores in.Now.
func Settled(in Input) bool {
	self, _ := in.View.Member(in.Self)
	wanted := map[fsm.Role]bool{}
	writable := false
	for _, r := range in.Reports {
		for _, role := range r.RunnableRoles {
			wanted[role] = true
		}
		writable = writable || r.Node == in.Self && r.PGWritable && r.Unfit == ""
	}
	for _, role := range in.roles() {
		g := in.View.Role(role)
		if g.Vacant() && !wanted[role] {
			continue
		}
		if !g.HeldBy(self.Node, self.Incarnation) || g.Epoch < in.View.LeaderEpoch.Epoch {
			return false
		}
	}
	return writable && self.State == fsm.Active
}

type planner struct {
	Input
	reports map[fsm.NodeID]cluster.NodeReport
}

// decide returns the command for one role. The first matching line applies:
//
//	FullMaintenance                             vacate, and assign nothing
//	released with the database ahead            nothing, until an operator acts
//	vacant, or granted before this leadership   assign to the candidate
//	- no candidate, the leadership has just begun   wait
//	- no candidate, owned                           vacate, because no node can run the role
//	owner unfit                                 vacate
//	owner silent                                vacate
//	not Active for too long                     vacate
//	owner not Active in the membership          assign to another candidate, if any
//	owner without PostgreSQL for too long       vacate, if there is another candidate
//	owner impaired, and not the leader          vacate, if there is a healthy candidate
//	otherwise                                   nothing: a role stays where it is
//
// To vacate a role is to take it from its owner. Only the next plan assigns it again, so the reason is committed first and operators can read
// why the role moved.
func (p *planner) decide(role fsm.Role) fsm.Command {
	g := p.View.Role(role)
	if p.View.Maintenance == fsm.FullMaintenance {
		if g.Vacant() {
			return nil
		}
		return p.vacate(g, CodeMaintenance, "the cluster is in FullMaintenance")
	}
	if p.held(g) {
		return nil
	}
	if g.Vacant() || g.Epoch < p.View.LeaderEpoch.Epoch {
		return p.place(g)
	}
	if r := p.reports[g.Owner]; r.Incarnation == g.Incarnation && r.Unfit != "" {
		return p.vacate(g, CodeUnfit, "the owner is unfit: %s", r.Unfit)
	}
	if d := p.silence(g); d > cluster.OwnerSilence+p.Condition.Grace {
		return p.vacate(g, CodeOwnerSilent, "no sign of life from the owner for %s", d)
	}
	if d := p.Backoff.inactive(role, p.Now); d > cluster.InactiveBound {
		return p.vacate(g, CodeInactive, "the role was not active for %s after it was granted or last active", d)
	}
	other, found := p.candidate(role, g.Owner)
	if !found {
		return nil
	}
	if m, _ := p.View.Member(g.Owner); m.State != fsm.Active {
		if g.Owner == p.Self && p.Now.Sub(p.Backoff.draining) < HandOverWait {
			return nil
		}
		return p.assign(g, other)
	}
	if d := p.Backoff.withoutPostgres(g.Owner, p.Now); d > PostgresGrace {
		return p.vacate(g, CodeNoPostgres, "the owner had no writable PostgreSQL for %s and another node has one", d)
	}
	// Move the role away from a sick owner, unless that owner is the leader. A sick leader transfers its
	// leadership instead, which moves all of its roles in one step.
	if why := p.impairment(g.Owner); why != "" && g.Owner != p.Self && p.impairment(other.Node) == "" {
		return p.vacate(g, codeImpaired, "the owner is sick: %s", why)
	}
	return nil
}

// held reports whether the role must stay vacant, because its last owner found a higher epoch in the database than Raft had
// granted. Every new grant raises the epoch, so retrying would eventually pass the database's epoch and hide the inconsistency.
func (p *planner) held(g fsm.RoleGrant) bool {
	x, released := p.View.Release(g.Role)
	return released && g.Vacant() && x.Epoch == g.Epoch && x.Code == cluster.CodeDatabaseAhead
}

// place returns the Raft command that assigns a role that is vacant, or was assigned by an earlier
// leader. During its first StartWait, a new leader assigns roles only to itself. After that, if no node
// can run the role, the command takes it from its old owner. place returns nil if there is nothing to do.
func (p *planner) place(g fsm.RoleGrant) fsm.Command {
	c, found := p.candidate(g.Role, fsm.NodeID{})
	young := p.Now.Sub(p.LeadingSince) < StartWait
	if found && (c.Node == p.Self || !young) {
		return p.assign(g, c)
	}
	if g.Vacant() || young {
		return nil
	}
	return p.vacate(g, CodeUnplaceable, "after the change of leader no node can run the role")
}

// candidate chooses the member that should get the role. It prefers the leader, and then the eligible node with the lowest id, so
// that all roles end up on one node. A member that is sick or has a failing disk is chosen only if no other member is eligible.
func (p *planner) candidate(role fsm.Role, except fsm.NodeID) (fsm.Member, bool) {
	var best fsm.Member
	for _, m := range p.View.Members {
		if m.Node == except || !p.eligible(m, role) {
			continue
		}
		if best.Node.IsZero() || p.preference(m.Node) > p.preference(best.Node) {
			best = m
		}
	}
	return best, !best.Node.IsZero()
}

// preference ranks the eligible members; the highest gets a role.
func (p *planner) preference(node fsm.NodeID) int {
	switch {
	case p.reports[node].DiskFault != "": // Rank this node lowest, because its disk could not even store the log entry that grants the role.
		return 0
	case node == p.Condition.Sick:
		return 1
	case node != p.Self:
		return 2
	}
	return 3
}

// impairment returns the reason why roles should move away from a node that still works,
// such as slowness or a disk fault. It returns "" if there is none.
func (p *planner) impairment(node fsm.NodeID) string {
	return cmp.Or(p.reports[node].DiskFault, p.Condition.SicknessOf(node))
}

// eligible reports whether member m may be assigned the role. It must be an Active Voter, and not in backoff for the
// role. A fresh report from its current process must also show that it can write to PostgreSQL and run the role.
func (p *planner) eligible(m fsm.Member, role fsm.Role) bool {
	r, ok := p.report(m)
	return ok && m.Role == fsm.Voter && m.State == fsm.Active &&
		p.Now.Sub(r.Received) < ReportFresh && r.PGWritable && r.Unfit == "" && runs(r, role) &&
		!p.Backoff.blocks(role, m.Node, p.Now)
}

// report returns a member's newest health report. It returns false unless the report comes from the member's current incarnation.
func (p *planner) report(m fsm.Member) (cluster.NodeReport, bool) {
	r, ok := p.reports[m.Node]
	return r, ok && r.Incarnation == m.Incarnation
}

func runs(r cluster.NodeReport, role fsm.Role) bool {
	for _, x := range r.RunnableRoles {
		if x == role {
			return true
		}
	}
	return false
}

// silence returns how long the leader has not heard from a role's owner. The time counts from the owner's
// last ping or from the leader's election, whichever is later. It is 0 if the leader itself owns the role.
func (p *planner) silence(g fsm.RoleGrant) time.Duration {
	if g.Owner == p.Self {
		return 0
	}
	last := p.LeadingSince
	m, _ := p.View.Member(g.Owner)
	if r, ok := p.report(m); ok && r.Received.After(last) {
		last = r.Received
	}
	return p.Now.Sub(last)
}
