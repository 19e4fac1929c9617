// This file says in one line what the fleet does and does not do. The API, the command line and the console all use it.

package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Summarize returns the words that follow the headline. They name what does not work, if anything.
func (s ClusterStatus) Summarize() string {
	switch {
	case s.Headline == NoQuorum && s.mayBeCutOff():
		return s.ObservedName + " cannot reach the other daemons, which may still work; " +
			"if they are down, no job starts and nothing is deployed"
	case s.Headline == NoQuorum:
		return "no job starts and nothing is deployed; running jobs continue"
	case s.Headline != Healthy && s.Headline != Degraded:
		return "cannot tell: no leader has confirmed what this node knows"
	}
	if halted := s.halted(); halted != "" {
		return halted
	}
	parts := s.stoppedRoles()
	if len(parts) == 0 {
		parts = []string{s.working()}
	}
	if s.Quorum.VotersTotal != 1 { // A fleet of one daemon is not meant to survive its loss.
		parts = append(parts, s.Quorum.margin())
	}
	return strings.Join(parts, "; ")
}

// mayBeCutOff reports whether the voters that this node does not reach could have a quorum of their own.
func (s ClusterStatus) mayBeCutOff() bool {
	t := count(s.Members)
	return t.unreachable+t.unknown >= s.Quorum.Needed
}

// halted says why no role works although there is a quorum, or returns "".
func (s ClusterStatus) halted() string {
	missing := len(s.PostgreSQL.Missing)
	switch unwritable := missing > 0 && len(s.PostgreSQL.Writable) == 0; {
	case unwritable && missing < len(s.Members): // Some members have not reported whether they reach PostgreSQL.
		return "no known daemon can write to PostgreSQL"
	case unwritable:
		return "no daemon can write to PostgreSQL: no run is accepted, no job started, nothing deployed"
	case s.Maintenance.State == fsm.FullMaintenance:
		return "in maintenance, " + MaintenanceEffect(fsm.FullMaintenance)
	}
	return ""
}

// stoppedRoles says, for each role that is not active, what does not work without it.
func (s ClusterStatus) stoppedRoles() (effects []string) {
	for _, r := range s.RoleRows {
		if !r.Unregistered && r.Active != Yes {
			effects = append(effects, withoutRole(r))
		}
	}
	return effects
}

func withoutRole(r RoleRow) string {
	return cmp.Or(map[fsm.Role]string{
		fsm.SchedulerLeader:       "no scheduler is active, so no job starts",
		fsm.ReleaseCoordinator:    "nothing is promoted",
		fsm.DeploymentCoordinator: "nothing is deployed",
		fsm.SourceCoordinator:     "no push is built",
	}[r.Role], r.Name()+" is not active")
}

// working describes a fleet whose roles all run.
func (s ClusterStatus) working() string {
	lacksAgents := func(f Finding) bool { return f.Code == CodeNoAgent || f.Code == CodeSchedulerRefused }
	switch m := s.Maintenance.State; {
	case m.Valid() && m != fsm.Normal:
		return "in maintenance, " + MaintenanceEffect(m)
	case s.Headline == Healthy:
		return "the fleet works"
	case slices.ContainsFunc(s.Findings, lacksAgents):
		return "jobs wait for agents"
	}
	return "jobs still start"
}

// margin describes how many more voters can fail before the quorum is lost.
func (q QuorumStatus) margin() string {
	switch {
	case q.CanLose < 0:
		return "the leader has not reported which voters are up"
	case q.CanLose == 0 && q.Drained > 0:
		return "a drained voter may stop at any time, so no other may"
	case q.CanLose == 0:
		return "losing one more voter stops the cluster"
	case q.CanLose == 1:
		return "can lose 1 more voter"
	}
	return fmt.Sprintf("can lose %d more voters", q.CanLose)
}

// MaintenanceEffect says what a maintenance state blocks.
func MaintenanceEffect(m fsm.Maintenance) string {
	return map[fsm.Maintenance]string{
		fsm.Normal:             "nothing is blocked",
		fsm.NoScheduling:       "no job starts; runs are accepted and wait",
		fsm.NoReleasePromotion: "promotions are refused",
		fsm.ReadOnly:           "no job starts; writes, promotions and deployments are refused",
		fsm.FullMaintenance:    "every role stops; writes, promotions and deployments are refused",
	}[m]
}

// HoldsJobs reports whether no job starts in this maintenance state.
func (m MaintenanceStatus) HoldsJobs() bool {
	return m.State == fsm.NoScheduling || m.State == fsm.ReadOnly || m.State == fsm.FullMaintenance
}

// Describe returns the state with its end and its reason.
func (m MaintenanceStatus) Describe() string {
	text := m.State.String()
	switch {
	case m.State == fsm.Normal:
		return text
	case m.Until.IsZero():
		text += ", until somebody ends it"
	default:
		text += ", until " + m.Until.UTC().Format(time.DateTime) + " UTC"
	}
	if m.Reason != "" {
		text += ": " + m.Reason
	}
	return text
}
