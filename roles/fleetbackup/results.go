// This file defines the stored results of the fleet's backups, and the findings derived from them.

package fleetbackup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	codeFailing  = "FY-FLEET-010"
	codeUnable   = "FY-FLEET-011"
	codeNoBackup = "FY-FLEET-012"
	codeFork     = "FY-FLEET-013"
	// codeNotContinuous is also that of an environment with such a repository.
	codeNotContinuous = "FY-SVC-086"
)

const (
	day           = 24 * time.Hour
	checkInterval = 7 * day
	overdueAfter  = 3 * interval
	maxListed     = 100
	// smallDump is the size below which a database dump may shrink by half without a warning of data loss.
	// Pruning old events and runs can halve a small dump.
	smallDump = 32 << 20
)

const (
	setUpCommand = "forgeyard fleet backup --init REPOSITORY --secrets FILE --recovery-file FILE"
	movedProblem = "the database is on another server or has another name, so it may be a copy for a rehearsal"
	forkAdvice   = "stop that copy, and " + movedAdvice
	movedAdvice  = "if this is the real fleet, run: forgeyard fleet backup --accept"
)

// results is the content of the results column of forge.fleet_backup.
type results struct {
	Snapshots []model.FleetSnapshot `json:"snapshots,omitempty"`
	Problem   string                `json:"problem,omitempty"`
	Baseline  *measures             `json:"baseline,omitempty"` // Baseline describes the last snapshot without suspected data loss.
	CheckedAt time.Time             `json:"checked_at,omitzero"`
	Damage    string                `json:"damage,omitempty"` // the damage found by the last check of the restic repository

	// The following fields are stored only if the cluster's feature version is at least 8.
	Origin restorepoint.Origin `json:"origin,omitzero"` // Origin identifies the fleet and the backup history of the last backup attempt.
	Fork   string              `json:"fork,omitempty"`  // describes the diverging backup histories in the repository, if any

	Edition string `json:"edition,omitempty"` // the result of table.edition before the last attempt
}

// measures holds statistics of one fleet backup, such as its size. They are used to detect a loss of data.
type measures struct {
	Snapshot     string `json:"snapshot,omitempty"` // the snapshot's id
	Bytes        int64  `json:"bytes"`
	DumpBytes    int64  `json:"dump_bytes"`
	LostReleases int    `json:"lost_releases"`

	At           time.Time `json:"at,omitzero"`
	ReleaseBytes int64     `json:"release_bytes,omitempty"` // how much of the dump is taken up by releases; set only if the dump is not small
	pruned       bool      // pruned is true if releases were deleted since the earlier backup with which these sizes are compared.
}

func (r results) lastTime() time.Time {
	if len(r.Snapshots) == 0 {
		return time.Time{}
	}
	return r.Snapshots[0].Time
}

// before returns a copy of r for the start of a new backup attempt, with Problem cleared. If
// request.Accept is set, it also clears Baseline and Damage, so that the current state counts as normal.
func (r results) before(request model.FleetBackupRequest) results {
	r.Problem = ""
	if request.Accept {
		r.Baseline, r.Damage = nil, ""
	}
	return r
}

// checkDue reports whether it is time to verify the backup repository. After a failed check, the next
// is due in a day, because the cause may have been only a network error.
func (r results) checkDue(now time.Time) bool {
	age := now.Sub(r.CheckedAt)
	return age < 0 || age >= checkInterval || r.Damage != "" && age >= day
}

// loss detects data loss by comparing a new backup's measurements with those of an earlier backup
// (r.Baseline). It describes what seems to be missing, or returns "" if nothing is.
func (r results) loss(now measures) string {
	was := r.Baseline
	if was == nil {
		return ""
	}
	expected := was.DumpBytes
	if now.pruned {
		expected -= max(0, was.ReleaseBytes-now.ReleaseBytes)
	}
	switch {
	case expected > smallDump && 2*now.DumpBytes < expected:
		return fmt.Sprintf("the dump has %s, which is less than half of the %s before it",
			units.Bytes(now.DumpBytes), units.Bytes(was.DumpBytes))
	case now.LostReleases > was.LostReleases:
		return fmt.Sprintf("the artifact store has lost files; releases that lack one: %d", now.LostReleases)
	}
	return ""
}

// list replaces r.Snapshots with the given backup snapshots. It carries over the sizes that it already
// knows, because old versions of restic do not report them.
func (r *results) list(snapshots []restic.Snapshot) {
	sizes := map[string]int64{}
	for _, s := range r.Snapshots {
		sizes[s.ID] = s.Bytes
	}
	r.Snapshots = nil
	for _, s := range snapshots[:min(len(snapshots), maxListed)] {
		r.Snapshots = append(r.Snapshots, model.FleetSnapshot{ID: s.ShortID(), Time: s.Time, Build: s.Version, Bytes: cmp.Or(s.Bytes, sizes[s.ShortID()])})
	}
}

// finding returns doctor's finding about the fleet's backups, for a fleet that has them set up.
func (r row) finding() (f health.Finding, found bool) {
	f = health.Finding{Code: codeFailing, Severity: health.SeverityFailure, Fix: "fix the cause, and try again: forgeyard fleet backup"}
	switch age := min(r.Now.Sub(r.Results.lastTime()).Abs(), r.Now.Sub(r.SetUpAt).Abs()); {
	case r.Moved:
		f.Summary, f.Evidence, f.Fix = "the fleet's backups are paused", movedProblem, movedAdvice
	case r.Results.Problem != "":
		f.Summary, f.Evidence = "the fleet's last backup has failed", r.Results.Problem
	case age > overdueAfter:
		f.Summary, f.Evidence = "the fleet's backup is overdue", fmt.Sprintf("no backup has finished for %d hours", int(age.Hours()))
		if r.Running {
			f.Evidence += "; one is running on " + r.Node
		}
	}
	return f, f.Summary != ""
}

func (s *service) findings(ctx context.Context) (found []health.Finding) {
	r, err := s.read(ctx)
	switch {
	case err != nil, r.Repository == "" && !s.cfg.Installed: // doctor has a separate check for an unavailable database
		return nil
	case r.Repository == "":
		return []health.Finding{{Code: codeNoBackup, Severity: health.SeverityNote, Summary: "the fleet has no backup of itself", Fix: setUpCommand}}
	}
	if f, failing := r.finding(); failing {
		found = append(found, f)
	}
	if log, err := s.table.readLog(ctx); err == nil {
		if f, failing := log.finding(); failing {
			found = append(found, f)
		}
		if log.isShared() && !strings.HasPrefix(r.Repository, "s3:") {
			found = append(found, health.Finding{
				Code: codeNotContinuous, Severity: health.SeverityNote, Summary: "Patroni has no continuous backup",
				Evidence: "the fleet's repository is not in an S3 bucket", Fix: "use an s3: address: " + setUpCommand,
			})
		}
	}
	if r.Results.Fork != "" {
		found = append(found, health.Finding{
			Code: codeFork, Severity: health.SeverityWarning, Summary: "the fleet's backups have more than one history",
			Evidence: r.Results.Fork, Fix: forkAdvice,
		})
	}
	if reason := s.unable(r); reason != "" {
		found = append(found, health.Finding{
			Code: codeUnable, Severity: health.SeverityWarning, Subject: s.host.Self.Name,
			Summary: s.host.Self.Name + " cannot take the fleet's backup", Evidence: reason, Fix: "add what is missing on that machine",
		})
	}
	return found
}
