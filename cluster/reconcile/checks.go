// This file implements the checks, as pure functions from the committed view and the database's facts to findings.

package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
)

// Facts is the coordination state that the database holds.
type Facts struct {
	Epochs map[fsm.Role]health.StoredEpochs
	// Locks lists the PostgreSQL advisory locks (class 0x46590001) that sessions hold in order to write for a role.
	Locks []HeldLock
	// StaleDispatches counts the undelivered job dispatches that were written under an older epoch than the scheduler's current one.
	StaleDispatches int
	// Maintenance is the maintenance state stored in the database, or nil if there is none.
	Maintenance *RecordedMaintenance
}

// HeldLock is a session that holds the advisory lock of a role's fence.
type HeldLock struct {
	Role fsm.Role
	PID  int
	Held time.Duration // the age of the transaction that holds the lock
}

// RecordedMaintenance is the newest maintenance state that the database records.
type RecordedMaintenance struct {
	State fsm.Maintenance
	Epoch fsm.Epoch
}

// LockGrace is how long a transaction may hold a role's PostgreSQL advisory lock before the
// consistency checks examine it. A fenced transaction normally holds the lock for only one round trip.
const LockGrace = 5 * time.Second

// Compare runs every consistency check once. `stored` is the state read from the database, or nil if
// the database did not answer. The caller must read the database first and the view second.
func Compare(v fsm.View, stored *Facts) []Finding {
	found := checkView(v)
	if stored != nil {
		found = append(found, checkDatabase(v, *stored)...)
	}
	return found
}

// checkView runs the checks that need only the committed view.
func checkView(v fsm.View) []Finding {
	var found []Finding
	for _, g := range v.Roles {
		m, member := v.Member(g.Owner)
		if !g.Vacant() && (!member || m.Incarnation != g.Incarnation || m.State == fsm.Leaving) {
			found = append(found, Finding{Check: RoleOwner, Subject: g.Role.String(), Code: CodeRoleOwner,
				Message: fmt.Sprintf("%s epoch %d is owned by node %s, incarnation %s, which is leaving or has left", g.Role, g.Epoch, g.Owner, g.Incarnation)})
		}
	}
	for _, s := range fsm.Scopes() {
		if state, x := exclusive.StateOf(v, s); state == exclusive.Unknown {
			found = append(found, Finding{Check: Exclusive, Subject: s.String(), Code: CodeExclusive,
				Message: fmt.Sprintf("%s epoch %d was abandoned by node %s; what it did is unknown until its successor has inspected it", s, x.Epoch, x.Owner)})
		}
	}
	return found
}

// checkDatabase reports the differences between the Raft view v and the database state f. The caller must read f before v.
func checkDatabase(v fsm.View, f Facts) []Finding {
	found := checkLocks(v, f)
	g := v.Role(fsm.SchedulerLeader)
	if f.StaleDispatches > 0 && !g.Vacant() && f.raised(v, fsm.SchedulerLeader) {
		found = append(found, Finding{Check: Dispatch, Subject: g.Role.String(), Code: CodeDispatch,
			Message: fmt.Sprintf("%d undelivered job dispatches have an epoch below the current %d", f.StaleDispatches, g.Epoch)})
	}
	if m := f.Maintenance; m != nil && (m.State != v.Maintenance || m.Epoch != v.MaintenanceEpoch) {
		found = append(found, Finding{Check: Maintenance, Subject: v.Maintenance.String(), Code: CodeMaintenance,
			Message: fmt.Sprintf("the database records the maintenance state %s, epoch %d, but Raft has committed %s, epoch %d",
				m.State, m.Epoch, v.Maintenance, v.MaintenanceEpoch)})
	}
	for _, c := range health.CheckEpochs(v, f.Epochs) {
		found = append(found, Finding{Check: Epochs, Subject: c.Role.String(), Code: c.Code, Message: c.Message})
	}
	return found
}

// raised reports whether the role's fence row in the database has reached the epoch that Raft has committed.
func (f Facts) raised(v fsm.View, r fsm.Role) bool {
	return f.Epochs[r].Fence == health.Stamp{Generation: v.Generation, Epoch: v.Role(r).Epoch}
}

// checkLocks finds database sessions that would block a role's next owner, because they have held the role's
// lock for longer than LockGrace. It checks only roles that are vacant or whose fence row is outdated.
func checkLocks(v fsm.View, f Facts) []Finding {
	byRole := map[fsm.Role][]HeldLock{}
	for _, l := range f.Locks {
		if l.Held > LockGrace && (v.Role(l.Role).Vacant() || !f.raised(v, l.Role)) {
			byRole[l.Role] = append(byRole[l.Role], l)
		}
	}
	var found []Finding
	for role, locks := range byRole {
		oldest := slices.MaxFunc(locks, func(a, b HeldLock) int { return cmp.Compare(a.Held, b.Held) })
		found = append(found, Finding{Check: Lock, Subject: role.String(), Code: CodeLock,
			Message: fmt.Sprintf("%d sessions hold the lock of %s without its current epoch; the oldest is backend %d, for %s",
				len(locks), role, oldest.PID, oldest.Held.Round(time.Second))})
	}
	slices.SortFunc(found, func(a, b Finding) int { return cmp.Compare(a.Subject, b.Subject) })
	return found
}
