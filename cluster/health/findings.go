// This file defines findings. Each has a problem, its evidence, and a fix that can be pasted. Status, doctor, why and the console show the same ones.

package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Severity says how urgent a finding is.
type Severity string

// The severities, from least to most urgent.
const (
	SeverityNote    Severity = "note"    // worth knowing; changes no exit code
	SeverityWarning Severity = "warning" // the fleet works, but somebody should look
	SeverityFailure Severity = "failure" // something does not work
)

// Rank orders severities; a higher one is more urgent.
func (s Severity) Rank() int {
	return slices.Index([]Severity{SeverityNote, SeverityWarning, SeverityFailure}, s) + 1
}

// Finding is one thing that is wrong. `forgeyard explain CODE` has its long text.
type Finding struct {
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Subject  string   `json:"subject,omitempty"` // the node or role
	Summary  string   `json:"summary"`
	Evidence string   `json:"evidence,omitempty"`
	Fix      string   `json:"fix,omitempty"`
	// Expires is set if the finding is about something that expires, such as a certificate.
	Expires time.Time `json:"expires,omitzero"`
	// Down is true if the finding reports an application outage. Such findings should be shown first.
	Down bool `json:"down,omitempty"`
	// Affected is the number of subjects, such as repositories, that this finding covers. An increase causes a new notification.
	Affected int `json:"affected,omitempty"`
}

// The codes of the findings that can be derived from a status alone.
const (
	CodeNoQuorum        = "FY-CHECK-001"
	CodeCannotTell      = "FY-CHECK-002"
	CodeUnreachable     = "FY-CHECK-003"
	CodeLagging         = "FY-CHECK-004"
	CodeRoleInactive    = "FY-CHECK-005"
	CodePostgresMissing = "FY-CHECK-006"
	CodeMaintenanceOn   = "FY-CHECK-007"
	CodeVoterCount      = "FY-CHECK-008"
	CodeMemberInTransit = "FY-CHECK-009"
	CodeUnfit           = "FY-CHECK-010"

	CodeNoAgent          = "FY-CHECK-011"
	CodeNoAgentFits      = "FY-CHECK-012"
	CodeSchedulerRefused = "FY-CHECK-013"
	CodeElections        = "FY-CHECK-014"
	CodeChannel          = "FY-CHECK-015"
	CodeStoreSite        = "FY-CHECK-016"

	CodeDiskFault = "FY-CHECK-017"
	CodeSick      = "FY-CHECK-018"
	CodePatient   = "FY-CHECK-019"
)

// FromStatus reports whether the cluster's status alone is enough to produce a finding with f's code.
func (f Finding) FromStatus() bool { return f.Code >= CodeNoQuorum && f.Code <= CodePatient }

// SortFindings puts the most urgent findings first and keeps the order among equals.
func SortFindings(list []Finding) {
	slices.SortStableFunc(list, func(a, b Finding) int { return b.Severity.Rank() - a.Severity.Rank() })
}

// symptoms returns the findings without duplicates, because several nodes may report the same one.
func (in Input) symptoms() (found []Finding) {
	all := slices.Concat(in.Churn(), in.lengthenedTimers(), in.Found)
	SortFindings(all)
	for _, f := range all {
		if !slices.ContainsFunc(found, func(g Finding) bool { return g.Code == f.Code && g.Subject == f.Subject }) {
			found = append(found, f)
		}
	}
	return found
}

func (s ClusterStatus) findings(symptoms []Finding) []Finding {
	found := append([]Finding{}, slices.Concat(s.quorumFindings(), s.memberFindings(), s.roleFindings(), symptoms)...)
	if m := s.Maintenance.State; m != fsm.Normal {
		found = append(found, Finding{
			Code: CodeMaintenanceOn, Severity: SeverityWarning, Summary: "the cluster is in maintenance: " + m.String(),
			Fix: "when the work is done: forgeyard cluster maintenance Normal",
		})
	}
	SortFindings(found)
	return found
}

func (s ClusterStatus) quorumFindings() (found []Finding) {
	switch s.Headline {
	case NoQuorum:
		found = append(found, Finding{
			Code: CodeNoQuorum, Severity: SeverityFailure, Evidence: s.Reasons[0],
			Summary: fmt.Sprintf("there is no quorum: %d of %d voters are needed", s.Quorum.Needed, s.Quorum.VotersTotal),
			Fix:     "start the missing voters; if they are lost for good: forgeyard explain " + CodeNoQuorum,
		})
	case Unknown:
		found = append(found, Finding{
			Code: CodeCannotTell, Severity: SeverityFailure, Subject: s.ObservedName, Evidence: s.Reasons[0],
			Summary: s.ObservedName + " cannot tell whether there is a quorum", Fix: "ask again in a few seconds, or ask another node with --endpoint",
		})
	}
	const grow = "add a voter: forgeyard cluster add --help"
	switch n := s.Quorum.VotersTotal; {
	case n == 1:
		found = append(found, Finding{Code: CodeVoterCount, Severity: SeverityNote, Summary: "one voter: no high availability"})
	case n == 2:
		found = append(found, Finding{Code: CodeVoterCount, Severity: SeverityWarning, Summary: "two voters: losing either one stops the cluster", Fix: grow})
	case n > 2 && n%2 == 0:
		found = append(found, Finding{
			Code: CodeVoterCount, Severity: SeverityWarning, Summary: fmt.Sprintf("%d voters survive no more failures than %d", n, n-1), Fix: grow,
		})
	}
	return found
}

func (s ClusterStatus) memberFindings() (found []Finding) {
	for _, m := range s.Members {
		switch {
		case m.Health == MemberUnreachable:
			f := Finding{
				Code: CodeUnreachable, Severity: SeverityWarning, Subject: m.Name, Summary: m.Name + " is unreachable", Evidence: m.Reason,
				Fix: fmt.Sprintf("on %s: forgeyard cluster doctor --local; if it is lost for good: forgeyard cluster remove --force %s", m.Name, m.Name),
			}
			if s.Headline == NoQuorum { // A member cannot be removed without a quorum.
				f.Fix = fmt.Sprintf("on %s: forgeyard cluster doctor --local", m.Name)
			}
			if m.Role == fsm.Voter && m.State == fsm.Active {
				f.Severity = SeverityFailure
			}
			found = append(found, f)
		case m.DiskFault != "":
			found = append(found, Finding{
				Code: CodeDiskFault, Severity: SeverityFailure, Subject: m.Name, Summary: m.Name + " cannot store a vote", Evidence: m.DiskFault,
				Fix: "stop no other daemon until the disk of " + m.Name + " works again: forgeyard explain " + CodeDiskFault,
			})
		case m.Sickness != "":
			found = append(found, Finding{
				Code: CodeSick, Severity: SeverityWarning, Subject: m.Name, Evidence: m.Sickness,
				Summary: m.Name + " is much slower than the other daemons, which take over its work",
				Fix:     "check the load, the disk and the network of " + m.Name + ": forgeyard explain " + CodeSick,
			})
		case m.Health == MemberLagging:
			found = append(found, Finding{
				Code: CodeLagging, Severity: SeverityWarning, Subject: m.Name, Summary: m.Name + " lags behind the leader", Evidence: m.Reason,
				Fix: "check its disk and network: forgeyard cluster doctor --category storage,network",
			})
		}
		if m.Unfit != "" {
			found = append(found, Finding{
				Code: CodeUnfit, Severity: SeverityFailure, Subject: m.Name, Summary: m.Name + " may neither lead nor own a role", Evidence: m.Unfit,
				Fix: "on " + m.Name + ": forgeyard cluster doctor --local",
			})
		}
		if m.State != fsm.Active {
			found = append(found, Finding{
				Code: CodeMemberInTransit, Severity: SeverityWarning, Subject: m.Name,
				Summary: fmt.Sprintf("%s is %s", m.Name, strings.ToLower(m.State.String())), Fix: transitFix(m),
			})
		}
	}
	if missing := s.PostgreSQL.Missing; len(missing) > 0 {
		found = append(found, Finding{
			Code: CodePostgresMissing, Severity: SeverityFailure, Summary: strings.Join(missing, ", ") + " cannot write to PostgreSQL",
			Fix: "forgeyard cluster doctor --category postgres",
		})
	}
	return found
}

func transitFix(m MemberRow) string {
	switch m.State {
	case fsm.Draining:
		return "when the work on it is done: forgeyard cluster undrain " + m.Name
	case fsm.Leaving:
		return "finish the removal: forgeyard cluster remove " + m.Name
	}
	return "start its daemon with the join token, or give up: forgeyard cluster remove --force " + m.Name
}

// roleFindings returns the findings about roles. It returns none if the cluster has no quorum or is in
// full maintenance, because those causes are reported separately.
func (s ClusterStatus) roleFindings() (found []Finding) {
	if s.Headline == NoQuorum || s.Headline == Unknown || s.Maintenance.State == fsm.FullMaintenance {
		return nil
	}
	for _, r := range s.RoleRows {
		if !r.Unregistered && r.Active != Yes {
			found = append(found, Finding{
				Code: CodeRoleInactive, Severity: SeverityFailure, Subject: r.Role.String(), Summary: r.Name() + " is not active",
				Evidence: r.Why, Fix: "forgeyard cluster why role/" + r.Name(),
			})
		}
	}
	return found
}
