// Which environments a step reads. A rollout takes many steps in quick succession, and must not pay at each for all
// the environments in which nothing happens.

package coordinator

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// focus is what the loop remembers of its last read of all environments.
type focus struct {
	environments int
	allAt        time.Time
}

// read returns a snapshot of all environments; or, where that costs more, one of each environment with an open
// rollout. The others then wait for about one poll.
func (f *focus) read(fenced func(func(*pgx.Batch)) error) (snapshots []record.Snapshot, all bool, err error) {
	var open []string
	most := f.environments / record.EnvironmentsPerRead
	if most > 0 && time.Since(f.allAt) < poll {
		err := fenced(func(b *pgx.Batch) {
			query.Column(b, &open, `SELECT DISTINCT environment FROM forge.rollouts WHERE finished_at IS NULL`)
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
