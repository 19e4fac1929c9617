// Package fencemodel is a model of the fence protocol that is small enough to be explored exhaustively: owners of one role that all consider their epoch
// current, the sessions of PostgreSQL that work for them, one fence row, and an agent that carries out their job offers.
//
// It does not model guards or views, so its results hold even for owners that were paused for any time between any two steps. The order of steps here is that
// of coordination.fence and coordination.raise_fence; roles/store tests the same orders on a real server.
package fencemodel

// Op is one atomic step of a transaction. Another session may run between any two steps.
type Op uint8

// These are the steps of a modelled database transaction.
const (
	// Snap takes a new MVCC snapshot of the database, as PostgreSQL does for each statement under READ COMMITTED.
	Snap Op = iota
	// Latest reads the newest committed version of the fence row, as a row lock does after its wait.
	Latest
	// Check reads the fence row from the transaction's snapshot, and fails the transaction with FENCED unless the row has this owner's epoch.
	Check
	// CheckUp models the check in the SQL function raise_fence. If the fence row has a higher epoch than
	// the owner, the transaction fails with FENCED. If the epochs are equal, it finishes without a change.
	CheckUp
	// LockShared and LockExclusive wait for the role's PostgreSQL advisory lock, in shared or exclusive mode.
	// A session that waits for the exclusive lock may terminate the sessions that hold the shared lock.
	LockShared
	LockExclusive
	// RowKeyShare, RowShare and RowUpdate lock the fence row, waiting if necessary. They model FOR KEY
	// SHARE, FOR SHARE and FOR NO KEY UPDATE, respectively.
	RowKeyShare
	RowShare
	RowUpdate
	// PutFence writes this owner's epoch into the fence row, and Write writes a row that only the leader may change. Other
	// sessions see either write once it is committed.
	PutFence
	Write
	// Commit makes the transaction's writes visible; its locks are still held.
	Commit
	// Release frees the transaction's locks.
	Release
	// Tell is the step at which the role's owner treats its write as committed. The owner dispatches jobs,
	// acknowledges requests and sends notifications.
	Tell
)

var opNames = [...]string{
	"takes a snapshot", "reads the newest fence row", "checks the fence", "checks that it may raise",
	"locks shared", "locks exclusively", "locks the row FOR KEY SHARE", "locks the row FOR SHARE", "locks the row for its update",
	"writes the fence row", "writes", "commits", "releases its locks", "is told that it is done",
}

func (o Op) String() string { return opNames[o] }

// silent reports whether a step touches nothing that another session could see or change. Such a step is executed together with the one before it.
func (o Op) silent() bool {
	return o == Check || o == CheckUp || o == PutFence || o == Write
}

// Protocol lists the steps of a role owner's two kinds of transaction: writing its new epoch into the fence row, and changing data under that epoch.
type Protocol struct {
	Name   string
	Raise  []Op
	Mutate []Op
	Agent  []AgentOp
}

// Right returns the correct fencing protocol, which is the one that Forgeyard uses.
func Right() Protocol {
	return Protocol{
		Name:   "shared lock, then the fence in a statement of its own",
		Raise:  []Op{Snap, CheckUp, LockExclusive, Snap, CheckUp, PutFence, Commit, Release},
		Mutate: []Op{LockShared, Snap, Check, Snap, Write, Commit, Release, Tell},
		Agent:  RightAgent(),
	}
}

// ForShare returns a protocol that locks the fence row FOR SHARE. It is safe too, but the product does not use it because writers could starve a takeover.
func ForShare() Protocol {
	return Protocol{
		Name:   "row lock FOR SHARE",
		Raise:  []Op{Snap, CheckUp, RowUpdate, Latest, CheckUp, PutFence, Commit, Release},
		Mutate: []Op{Snap, RowShare, Latest, Check, Snap, Write, Commit, Release, Tell},
		Agent:  RightAgent(),
	}
}

// Wrong returns plausible protocols that each have one bug.
func Wrong() []Protocol {
	with := func(name string, raise, mutate []Op) Protocol {
		p := Right()
		p.Name = name
		if raise != nil {
			p.Raise = raise
		}
		if mutate != nil {
			p.Mutate = mutate
		}
		return p
	}
	return []Protocol{
		with("plain read of the fence", nil,
			[]Op{Snap, Check, Snap, Write, Commit, Release, Tell}),
		with("row lock FOR KEY SHARE",
			[]Op{Snap, CheckUp, RowUpdate, Latest, CheckUp, PutFence, Commit, Release},
			[]Op{Snap, RowKeyShare, Latest, Check, Snap, Write, Commit, Release, Tell}),
		with("the fence in a subselect of the mutation", nil,
			[]Op{Snap, Check, Write, Commit, Release, Tell}),
		with("the lock inside the mutation's statement", nil,
			[]Op{Snap, LockShared, Check, Write, Commit, Release, Tell}),
		with("REPEATABLE READ: one snapshot, older than the wait for the lock", nil,
			[]Op{Snap, LockShared, Check, Write, Commit, Release, Tell}),
		with("the fence in a transaction before the mutation's", nil,
			[]Op{LockShared, Snap, Check, Commit, Release, Snap, Write, Commit, Release, Tell}),
		with("the lock released before the commit", nil,
			[]Op{LockShared, Snap, Check, Release, Snap, Write, Commit, Release, Tell}),
		with("a raise without the lock",
			[]Op{Snap, CheckUp, RowUpdate, Latest, CheckUp, PutFence, Commit, Release}, nil),
		with("a raise that does not look again after its wait",
			[]Op{Snap, CheckUp, LockExclusive, PutFence, Commit, Release}, nil),
		with("told before the commit has succeeded", nil,
			[]Op{LockShared, Snap, Check, Snap, Write, Tell, Commit, Release}),
	}
}
