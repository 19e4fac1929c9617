// This file finds the data of deleted copies that a host still has.

package judge

import (
	"fmt"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// CodeUnerased is the code of that finding.
const CodeUnerased = "FY-SVC-089"

// Unerased has a finding for each deleted copy that an absent host has yet to erase.
func Unerased(s record.Snapshot) (found []health.Finding) {
	for _, e := range s.Environments {
		for _, h := range s.Hosts {
			_, hasReported := e.Reports[h.Name]
			if _, isOrdered := e.Orders[h.Name]; isOrdered && hasReported && e.Deleted && e.Settings.IsDisposable() &&
				!h.Present {
				found = append(found, health.Finding{
					Code: CodeUnerased, Severity: health.SeverityNote, Subject: "environment/" + e.Name,
					Summary: fmt.Sprintf("the absent host %s still has the data of the deleted copy %s", h.Name,
						e.Name),
					Fix: "bring the host back, which then erases it; if it is gone for good, wipe its disk",
				})
			}
		}
	}
	return found
}
