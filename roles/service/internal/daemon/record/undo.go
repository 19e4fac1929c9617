// This file defines the record of an unfinished undo, and the changes that are stored together with it.

package record

import (
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Undo is the column undo of forge.environments. Its Progress is never nil.
type Undo struct {
	model.UndoPlan
	Generation  uint64 `json:"generation"`
	Maintenance bool   `json:"maintenance,omitempty"` // whether the undo began the maintenance, and so ends it

	CloseFirst  bool `json:"close_first,omitempty"`
	MayBeAbsent int  `json:"may_be_absent,omitempty"` // the number of the application's hosts that it does not wait for
	// Resumes is true if the undo has stopped the application, so that giving the undo up starts it again.
	Resumes bool `json:"resumes,omitempty"`

	// Closes lists the environments that take no writes, the application included.
	Closes []string `json:"closes,omitempty"`
	// Released is true once all data is replaced, so that the other applications start again.
	Released bool `json:"released,omitempty"`
}

// Clone returns a copy whose progress can be changed.
func (u Undo) Clone() *Undo {
	u.Progress = new(*u.Progress)
	u.Progress.Restores, u.Progress.Replaced = maps.Clone(u.Progress.Restores), maps.Clone(u.Progress.Replaced)
	u.Progress.Checks = maps.Clone(u.Progress.Checks)
	return &u
}

// IsCoordinated reports whether the coordinator carries the undo out. That is false only for a record of 0.11.0, whose
// CLI asked for each step. Such an undo waits until somebody continues or cancels it. The Undo may be nil.
func (u *Undo) IsCoordinated() bool { return u != nil && u.Progress.Phase != "" }

// UndoSQL is an SQL expression for the undo of the environment e. A recovery voids the record, because the data may be of another time.
const UndoSQL = `CASE WHEN (e.undo->>'generation')::bigint = (SELECT generation FROM coordination.cluster) THEN e.undo END`

// lostUndoSQL is an SQL expression for the version of a voided undo, until somebody has chosen a version since.
const lostUndoSQL = `
CASE WHEN (e.undo->>'generation')::bigint < (SELECT generation FROM coordination.cluster) AND NOT EXISTS (
  SELECT FROM forge.rollouts r WHERE (r.environment, r.state) = (e.name, 'live') AND r.action IN ('deploy', 'rollback')
     AND (r.progress->>'generation')::bigint > (e.undo->>'generation')::bigint) THEN e.undo->>'version' ELSE '' END`

// UndoPart ties a rollout to the undo that has requested it.
type UndoPart struct {
	Environment string `json:"environment"` // the application
	ID          string `json:"id"`
	SkipBackup  bool   `json:"skip_backup,omitempty"`
	// Check is true if the rollout only puts the old version and its volumes on the hosts. It never starts them.
	Check bool `json:"check,omitempty"`
}

// UndoPart returns the rollout's tie to an undo, or nil.
func (r *Rollout) UndoPart() *UndoPart {
	if r.Undo == nil && r.Restore != nil {
		return r.Restore.Undo
	}
	return r.Undo
}

// PartOfUndo reports whether an undo has requested the rollout.
func (r *Rollout) PartOfUndo() bool { return r.UndoPart() != nil }

// IsCheck reports whether the rollout only prepares the hosts for an undo.
func (r *Rollout) IsCheck() bool { return r.Undo != nil && r.Undo.Check }

// readUndos loads the progress of the undos that running rollouts and due backups belong to.
func (s *Snapshot) readUndos(batch func(func(*pgx.Batch)) error) error {
	const progressSQL = `SELECT coalesce(undo->'progress', '{}') FROM forge.environments WHERE name = $1`
	s.Undos = map[string]model.UndoProgress{}
	var applications []string
	for _, e := range s.Environments {
		if e.Running != nil && e.Running.PartOfUndo() {
			applications = append(applications, e.Running.UndoPart().Environment)
		}
		if e.OwesBackups() && e.Home.Replaced.UndoOf != "" {
			applications = append(applications, e.Home.Replaced.UndoOf)
		}
	}
	for _, name := range applications {
		var progress model.UndoProgress
		if err := batch(func(b *pgx.Batch) { query.Row(b, &progress, progressSQL, name) }); err != nil {
			return err
		}
		s.Undos[progress.ID] = progress
	}
	return nil
}

// UndoChanged is the SQLSTATE with which an UndoChange fails if the record is no longer its Old.
const UndoChanged = "FY630"

// UndoChange replaces the record of an environment's undo. It must be stored in one transaction.
type UndoChange struct {
	Environment string
	Old, New    *Undo // either may be nil
	By          string

	Abort        []string // the rollouts to abort
	Requests     []Request
	Close, Open  bool     // whether the maintenance begins, or ends
	MarkedUndone []string // the versions that are not to return unless somebody names them
	// Finished is kept for the history. Only the coordinator may set it.
	Finished *model.UndoPlan
}

const (
	// markUndoneSQL records that the versions $2 are undone in the environment $1, and in those of its project that use
	// the data $3. It forgets the versions whose releases are gone.
	markUndoneSQL = `
UPDATE forge.environments e SET undone = (
  SELECT jsonb_object_agg(key, value) FROM jsonb_each(coalesce(e.undone, '{}') ||
         (SELECT jsonb_object_agg(v, (SELECT max(ordinal) FROM forge.rollouts)) FROM unnest($2::text[]) v))
   WHERE EXISTS (SELECT FROM forge.releases
                  WHERE (project, version) = (split_part($1, '/', 1), key) AND deleted_at IS NULL))
 WHERE name = $1 OR NOT deleted AND split_part(name, '/', 1) = split_part($1, '/', 1)
   AND jsonb_path_query_array(settings, '$.uses.*') ?| $3`

	// forgetUndosSQL keeps only the newest undos of an environment.
	forgetUndosSQL = `
DELETE FROM forge.finished_undos
 WHERE id IN (SELECT id FROM forge.finished_undos WHERE environment = $1 ORDER BY id DESC OFFSET 50)`
)

// Queue adds the change to a transaction.
func (c UndoChange) Queue(b *pgx.Batch) {
	b.Queue(`SELECT forge.replace_undo($1, $2, $3)`, c.Environment, c.Old, c.New)
	for _, id := range c.Abort {
		QueueAbort(b, id, c.By)
	}
	for _, r := range c.Requests {
		r.Queue(b)
	}
	if c.Close {
		reason := "going back to " + c.New.Version + " with its data"
		m := model.Maintenance{By: c.By, Reason: reason, RetryAfter: model.Duration(model.DefaultRetryAfter)}
		QueueBeginMaintenance(b, c.Environment, m, "")
	}
	if c.Open {
		QueueEndMaintenance(b, c.Environment, c.By)
	}
	if len(c.MarkedUndone) > 0 {
		var data []string
		for _, backup := range c.Old.Backups {
			data = append(data, backup.Environment)
		}
		b.Queue(markUndoneSQL, c.Environment, c.MarkedUndone, data)
	}
	if c.Finished != nil {
		b.Queue(`INSERT INTO forge.finished_undos VALUES ($1, $2, $3)`,
			c.Finished.Progress.ID, c.Environment, c.Finished)
		b.Queue(forgetUndosSQL, c.Environment)
	}
}
