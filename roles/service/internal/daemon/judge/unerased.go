// This file finds the data of deleted copies that a host still has.

package judge

import (
	"fmt"
	"path"
	"slices"
	"strings"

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

// LeftByCopies has a finding for each folder of a deleted copy that a host does not erase by itself, because its
// volumes were not created for that copy, or by an earlier release.
func LeftByCopies(s record.Snapshot, deletedCopies []string) (found []health.Finding) {
	for _, h := range s.Hosts {
		for _, d := range h.Disks {
			for _, c := range d.Left {
				isPlain := plainPath.MatchString(c.Path) && path.Clean(c.Path) == c.Path &&
					strings.HasSuffix(c.Path, "/environments/"+c.Environment)
				if h.Present && isPlain && slices.Contains(deletedCopies, c.Environment) {
					found = append(found, health.Finding{
						Code: CodeUnerased, Severity: health.SeverityNote, Subject: "environment/" + c.Environment,
						Summary: fmt.Sprintf("%s still has the data of the deleted copy %s", h.Name, c.Environment),
						Fix:     fmt.Sprintf("to erase it, run on %s: sudo rm -r %s", h.Name, c.Path),
					})
				}
			}
		}
	}
	return found
}
