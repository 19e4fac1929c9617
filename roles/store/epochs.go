// This file reads the highest epochs in the database, for comparison with those that Raft has committed.

package store

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// Stored holds the highest generations and epochs of one role in the database. A zero Stamp means that there is none.
type Stored struct {
	Fence model.CommitStamp // Fence is the generation and epoch of the role's fence.
	// Rows is the highest generation and epoch found in rows that the scheduler has written: its tick row, active
	// leases and open job offers.
	Rows model.CommitStamp
}

// Highest returns the later of Fence and Rows.
func (s Stored) Highest() model.CommitStamp {
	if s.Rows.Above(s.Fence) {
		return s.Rows
	}
	return s.Fence
}

// epochsSQL reads the epochs stored in the fence rows, the scheduler's tick row, the active job leases and the undelivered job
// offers (dispatches). The query is cheap: the last two have partial indexes, and the fleet's job slots limit their number.
// Finished rows can be skipped. Each row is written with the fence's epoch, which only rises, so no row's epoch can exceed it.
const epochsSQL = `
SELECT role, generation, epoch, true AS fence FROM coordination.fence
UNION ALL (SELECT 1, generation, epoch, false FROM forge.leases WHERE state = 'active' ORDER BY generation DESC, epoch DESC LIMIT 1)
UNION ALL (SELECT 1, generation, epoch, false FROM forge.dispatch WHERE state = 'open' ORDER BY generation DESC, epoch DESC LIMIT 1)
UNION ALL SELECT 1, generation, epoch, false FROM forge.tick WHERE epoch > 0`

// HighestEpochs returns, for each role, the highest generation and epoch in its fence row and in the other
// rows that it has written. Its cost depends on the work in progress, not on the size of the tables.
func (s *Store) HighestEpochs(ctx context.Context) (map[fsm.Role]Stored, error) {
	rows, err := s.Query(ctx, epochsSQL)
	if err != nil {
		return nil, fmt.Errorf("read the stored epochs: %w", err)
	}
	stored := map[fsm.Role]Stored{}
	var role fsm.Role
	var at model.CommitStamp
	var fence bool
	_, err = pgx.ForEachRow(rows, []any{&role, &at.Generation, &at.Epoch, &fence}, func() error {
		known := stored[role]
		switch {
		case fence:
			known.Fence = at
		case at.Above(known.Rows):
			known.Rows = at
		}
		stored[role] = known
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the stored epochs: %w", err)
	}
	return stored, nil
}
