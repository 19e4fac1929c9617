// This file holds back the findings about the fleet that follow from a lost machine, whose own notification the
// DeploymentCoordinator sends. A finding that outlasts the loss is then reported as usual.

package notify

import (
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
)

// These are the codes of findings that other packages make.
const (
	codeAbsentHost = "FY-SVC-023"
	codeStandby    = "FY-CHECK-071"
)

// lossesSQL selects each open alarm about an environment's hosts, with each host that it has reported as absent.
const lossesSQL = `
SELECT c.subject, split_part(cause, ':', 2) AS host FROM forge.conditions c, string_to_table(c.trouble, ' ') cause
 WHERE c.subject LIKE 'running/% hosts' AND cause ^@ '` + codeAbsentHost + `:'`

// sharedLossesSQL selects those of them, as a, that share their host with another environment's alarm.
const sharedLossesSQL = `
SELECT FROM (` + lossesSQL + `) a JOIN (` + lossesSQL + `) b USING (host) WHERE a.subject <> b.subject`

// coveredRestoreSQL is true if the notification n announces a restore that the end of a host's loss will cover.
const coveredRestoreSQL = `
n.message->>'kind' = 'environment.restored'
  AND EXISTS (` + sharedLossesSQL + ` AND a.subject = 'running/' || (n.message->>'subject') || ' hosts')`

// lostHostsSQL selects the hosts whose loss has been reported for several environments together, or is about to be.
const lostHostsSQL = `
SELECT host FROM (` + lossesSQL + `) a GROUP BY host HAVING count(*) > 1
 UNION
SELECT h.name FROM forge.hosts h JOIN forge.host_orders o ON o.host = h.name AND o.wanted ? 'runs'
 WHERE NOT forge.host_present(h) AND h.last_seen > coordination.clock() - interval '3 minutes'
 GROUP BY h.name HAVING count(*) > 1`

// withoutSequels removes the new findings that the loss of a daemon's machine explains.
func withoutSequels(found []health.Finding, told []alarm, lost []string, members []fsm.Member) []health.Finding {
	if !slices.ContainsFunc(members, func(m fsm.Member) bool { return slices.Contains(lost, m.Name) }) {
		return found
	}
	return slices.DeleteFunc(found, func(f health.Finding) bool {
		isTold := slices.ContainsFunc(told, func(a alarm) bool { return keyOf(a.Finding) == keyOf(f) })
		isAboutIt := f.Code == health.CodeUnreachable && slices.Contains(lost, f.Subject)
		lacksOneStandby := f.Code == codeStandby && f.Severity == health.SeverityWarning
		return !isTold && (isAboutIt || lacksOneStandby)
	})
}
