// This file finds repositories that protect less than they could.

package judge

import (
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// These are the codes of doctor's notes about a repository.
const (
	CodeNotContinuous = "FY-SVC-086"
	CodeVersioning    = "FY-SVC-087"
)

// Repositories returns doctor's notes about repositories that can have no WAL, and about the versioning of buckets.
func Repositories(s record.Snapshot) (found []health.Finding) {
	for _, e := range s.Environments {
		b := e.Settings.Backup
		if e.Deleted || b == nil {
			continue
		}
		if e.LacksBucket() {
			found = append(found, health.Finding{
				Code: CodeNotContinuous, Severity: health.SeverityNote, Subject: e.Name,
				Summary:  e.Name + " has no continuous backup, so its loss costs the writes since the last dump",
				Evidence: "its repository " + b.ShownRepository() + " is not in an S3 bucket",
				Fix:      "give backup.repository in the environment's file an address that begins with s3:",
			})
		}
		if problem, fix, isFlawed := e.LastBackup.In(b.Repository).Versioning.Flaw(); isFlawed {
			found = append(found, health.Finding{
				Code: CodeVersioning, Severity: health.SeverityNote, Subject: e.Name,
				Summary:  "the bucket of " + e.Name + " " + problem,
				Evidence: "the last backup has found that for " + b.ShownRepository(), Fix: fix,
			})
		}
	}
	return found
}
