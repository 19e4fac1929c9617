// This file defines the kinds of problem that services can have, and summarizes problems as findings for doctor and the metrics.

package judge

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// The codes of the findings.
const (
	CodeDomainFailing = "FY-DOMAIN-020"
	CodeDomainWarning = "FY-DOMAIN-021"
	CodeCrashing      = "FY-SVC-020"
	CodeNotSwitched   = "FY-SVC-021"
	CodeHolds         = "FY-SVC-022"
	CodeAbsent        = "FY-SVC-023"
	CodeWaiting       = "FY-SVC-024"
	CodeBehind        = "FY-SVC-025"
	CodeTroubled      = "FY-SVC-026"
	CodeDown          = "FY-SVC-028"
	CodeDiskLow       = "FY-SVC-030"
	CodeDiskFull      = "FY-SVC-031"
	CodeRequests      = "FY-SVC-032"
	CodeMissingCopy   = "FY-SVC-035"
	CodeTask          = "FY-SVC-040"
	CodeHomeBlocked   = "FY-SVC-050"
	CodeNoBackup      = "FY-SVC-052"
	CodeDrill         = "FY-SVC-056"
	CodeMoving        = "FY-SVC-083"
)

const (
	failure = health.SeverityFailure
	warning = health.SeverityWarning
)

// kinds lists the kinds of problem, the most urgent first. The environment's name is appended to each Fix.
var kinds = []health.Finding{
	{Code: CodeRequests, Severity: failure, Summary: "environments whose requests fail or hang", Fix: "forgeyard env logs"},
	{Code: CodeDown, Severity: failure, Summary: "environments with a process that no host runs", Fix: "forgeyard env status"},
	{Code: CodeHomeBlocked, Severity: failure, Summary: "environments whose data host (home) is lost or uncertain", Fix: "forgeyard env status"},
	{Code: CodeDiskFull, Severity: failure, Summary: "full disks of hosts"},
	{Code: CodeCrashing, Severity: failure, Summary: "services that crash or are unhealthy", Fix: "forgeyard env logs"},
	{Code: CodeNotSwitched, Severity: failure, Summary: "hosts that do not serve the live revision", Fix: "forgeyard env status"},
	{Code: CodeHolds, Severity: failure, Summary: "hosts that run a revision which the database lacks", Fix: "choose what is to run: forgeyard env deploy"},
	{Code: CodeMissingCopy, Severity: failure, Summary: "environments with a host that does not run one of their dependencies", Fix: "forgeyard env status"},
	{Code: CodeDomainFailing, Severity: failure, Summary: "domains whose visitors get an error", Fix: "forgeyard env status"},
	{Code: CodeMoving, Severity: failure, Summary: "environments that are closed for an unfinished move or undo"},
	{Code: CodeAbsent, Severity: warning, Summary: "absent hosts of a service", Fix: "forgeyard env status"},
	{Code: CodeDiskLow, Severity: warning, Summary: "disks of hosts that are nearly full"},
	{Code: CodeNoBackup, Severity: warning, Summary: "backups that have failed, are overdue or are in doubt", Fix: "forgeyard env status"},
	{Code: CodeDrill, Severity: warning, Summary: "backups whose drill has failed, or has been skipped for three weeks", Fix: "forgeyard env status"},
	{Code: CodeWaiting, Severity: warning, Summary: "rollouts that cannot begin", Fix: "forgeyard env status"},
	{Code: CodeBehind, Severity: warning, Summary: "environments that do not run their channel's current release", Fix: "forgeyard env status"},
	{Code: CodeTroubled, Severity: warning, Summary: "hosts that serve the live revision, but have a problem", Fix: "forgeyard env status"},
	{Code: CodeTask, Severity: warning, Summary: "tasks whose last run failed, or was lost or missed", Fix: "forgeyard env tasks"},
	{Code: CodeDomainWarning, Severity: warning, Summary: "certificates that expire soon or cannot be renewed", Fix: "forgeyard env status"},
}

func rank(code string) int {
	return slices.IndexFunc(kinds, func(f health.Finding) bool { return f.Code == code })
}

// Summary lists the fleet's problems, the most urgent first. Each Detail begins with the environment's name or, for a disk problem, the host's name.
type Summary []Problem

// Summarize lists the fleet's problems, except those that are too recent to report. A problem with a
// disk is listed exactly once, regardless of how many environments use the disk.
func Summarize(s record.Snapshot, counts []record.RequestCount) (all Summary) {
	for _, j := range Fleet(s, counts) {
		for _, p := range j.Problems {
			if !p.Recent && p.Topic != TopicDisks {
				p.Detail = fmt.Sprintf("%s: %.300s", j.Name, p.Detail)
				all = append(all, p)
			}
		}
	}
	for _, d := range Disks(s) {
		all = append(all, d.Problems...)
	}
	slices.SortStableFunc(all, func(a, b Problem) int { return a.urgency() - b.urgency() })
	return all
}

// Counts returns how many problems there are for each code.
func (s Summary) Counts() map[string]int {
	counts := map[string]int{}
	for _, f := range kinds {
		counts[f.Code] = 0
	}
	for _, p := range s {
		counts[p.Code]++
	}
	return counts
}

func (s Summary) down() (environments int) {
	for _, p := range s {
		if p.Down {
			environments++
		}
	}
	return environments
}

// Findings groups the problems by their code, and returns one finding for each group. A finding's
// evidence and suggested fix come from its group's most urgent problem.
func (s Summary) Findings() (found []health.Finding) {
	unreported := s.Counts()
	for _, p := range s {
		cases, isFirst := unreported[p.Code]
		if !isFirst {
			continue
		}
		delete(unreported, p.Code)
		f := kinds[rank(p.Code)]
		if p.Down {
			f.Summary = "environments that are down"
			// Count only the environments that are down. The same finding code is also used for environments that are just missing a worker.
			cases = s.down()
		} else if p.Recovered {
			f.Severity = warning
			f.Summary = "services that were restarted, and are healthy again"
		}
		found = append(found, health.Finding{
			Code: f.Code, Severity: f.Severity, Summary: fmt.Sprintf("%s: %d", f.Summary, cases), Evidence: p.Detail, Fix: p.Fix, Down: p.Down,
		})
	}
	return found
}
