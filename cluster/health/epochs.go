// This file checks that the epochs in the database are consistent with those committed in Raft.

package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Stamp is a generation and an epoch, as stored in the database. The generation is compared first.
type Stamp struct {
	Generation fsm.Generation `json:"generation"`
	Epoch      fsm.Epoch      `json:"epoch"`
}

func (s Stamp) compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Generation, o.Generation), cmp.Compare(s.Epoch, o.Epoch))
}

func (s Stamp) String() string {
	return fmt.Sprintf("epoch %d of generation %d", s.Epoch, s.Generation)
}

// StoredEpochs holds the generations and epochs that the database has recorded for one role. A zero Stamp means that none is recorded.
type StoredEpochs struct {
	Fence Stamp `json:"fence"` // the generation and epoch of the role's row in coordination.fence
	Rows  Stamp `json:"rows"`  // the highest generation and epoch on the rows that the role's owners wrote
}

// EpochReader reads two epochs for each role from the database, in one round trip. One is in the role's row of
// coordination.fence. The other is the highest epoch among the active rows that the role has written. For
// SchedulerLeader, those rows are the record of its last tick, the active leases and the undelivered job dispatches.
type EpochReader interface {
	HighestEpochs(ctx context.Context) (map[fsm.Role]StoredEpochs, error)
}

// EpochConflict describes a place where the database has a higher epoch than it should.
type EpochConflict struct {
	Role    fsm.Role
	Code    string
	Message string
}

// CheckEpochs compares the epochs in the database with those in the committed view. The view must have been read after the database. If a role's fence row
// has a higher epoch than Raft, then Raft state was lost or a second fleet uses the database. If other rows have a higher epoch than the fence row, a writer
// has bypassed the fence. A fence row with a lower epoch than Raft is normal, because a new owner updates it some time after its grant.
func CheckEpochs(v fsm.View, stored map[fsm.Role]StoredEpochs) []EpochConflict {
	var conflicts []EpochConflict
	for role, s := range stored {
		committed := Stamp{v.Generation, v.Role(role).Epoch}
		switch {
		case s.Fence.compare(committed) > 0:
			conflicts = append(conflicts, EpochConflict{role, cluster.CodeDatabaseAhead,
				fmt.Sprintf("the database fence of %s is at %s, which is higher than Raft's committed %s", role, s.Fence, committed)})
		case s.Rows.compare(s.Fence) > 0:
			conflicts = append(conflicts, EpochConflict{role, CodeRowsAboveFence,
				fmt.Sprintf("rows of %s were written under %s, which is higher than its database fence at %s", role, s.Rows, s.Fence)})
		}
	}
	slices.SortFunc(conflicts, func(a, b EpochConflict) int { return cmp.Compare(a.Role, b.Role) })
	return conflicts
}

// CodeRowsAboveFence is the code for rows that were written under a higher epoch than their role's fence row holds.
const CodeRowsAboveFence = "FY-DB-015"
