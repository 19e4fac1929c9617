// This file chooses which environments each iteration of the rollout loop loads from the database. A rollout
// needs many iterations in quick succession, so loading all idle environments every time would be too slow.

package coordinator

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// focus records when the coordinator last read all environments, and how many there were.
type focus struct {
	environments int
	allAt        time.Time
}

// read normally returns a single record.Snapshot with the state of all environments. When it is cheaper, it reads only the environments
// that have an unfinished rollout or undo, or that one closes, and returns one Snapshot for each. The remaining
// environments are read about one polling interval later.
func (f *focus) read(fenced func(func(*pgx.Batch)) error) (snapshots []record.Snapshot, all bool, err error) {
	var open []string
	most := f.environments / record.EnvironmentsPerRead
	if most > 0 && time.Since(f.allAt) < poll {
		err := fenced(func(b *pgx.Batch) {
			query.Column(b, &open, `SELECT environment FROM forge.rollouts WHERE finished_at IS NULL
				UNION SELECT name FROM forge.environments e WHERE `+record.UndoSQL+` IS NOT NULL
				UNION SELECT name FROM forge.environments WHERE name IN (`+record.ClosedSQL+`)`)
		})
		if err != nil {
			return nil, false, err
		}
	}
	if len(open) == 0 || len(open) > most {
		s, err := record.Read(fenced, "")
		if err == nil {
			f.environments, f.allAt = len(s.Environments), time.Now()
		}
		return []record.Snapshot{s}, true, err
	}
	snapshots, err = record.ReadEach(fenced, open)
	return snapshots, false, err
}
