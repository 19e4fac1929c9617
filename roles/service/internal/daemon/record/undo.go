// This file defines the record of an unfinished undo.

package record

import (
	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Undo is the column undo of forge.environments. Its Progress is never nil.
type Undo struct {
	model.UndoPlan
	Generation  uint64 `json:"generation"`
	Maintenance bool   `json:"maintenance,omitempty"` // whether the undo began the maintenance, and so ends it
}

// UndoSQL is an SQL expression for the undo of the environment e. A recovery voids the record, because the data may be of another time.
const UndoSQL = `CASE WHEN (e.undo->>'generation')::bigint = (SELECT generation FROM coordination.cluster) THEN e.undo END`

// UndoPart ties a restore to the undo that has requested it.
type UndoPart struct {
	Environment string `json:"environment"` // the application
	ID          string `json:"id"`
	SkipBackup  bool   `json:"skip_backup,omitempty"`
}

// PartOfUndo reports whether the rollout is a restore that an undo has requested.
func (r *Rollout) PartOfUndo() bool { return r.Restore != nil && r.Restore.Undo != nil }

// readUndos loads the progress of the undos that running restores belong to.
func (s *Snapshot) readUndos(batch func(func(*pgx.Batch)) error) error {
	s.Undos = map[string]model.UndoProgress{}
	for _, e := range s.Environments {
		if e.Running == nil || !e.Running.PartOfUndo() {
			continue
		}
		var progress model.UndoProgress
		err := batch(func(b *pgx.Batch) {
			query.Row(b, &progress, `SELECT coalesce(undo->'progress', '{}') FROM forge.environments WHERE name = $1`, e.Running.Restore.Undo.Environment)
		})
		if err != nil {
			return err
		}
		s.Undos[progress.ID] = progress
	}
	return nil
}
