// Package mutant names the faults that can be planted into a test build, so that the harness can prove that it finds them.
//
// Each fault is a patch that testkit/mutants applies while it compiles a test. The product does not import this package.
package mutant

// Name is one fault.
type Name string

// The faults.
const (
	PlainReadFence        Name = "plain-read-fence"           // the fence row is read without the lock
	KeyShareFence         Name = "key-share-fence"            // a FOR KEY SHARE row lock replaces the advisory lock
	FenceInsideStatement  Name = "fence-inside-the-statement" // the mutation's own statement takes the lock and reads the row
	NoBarrier             Name = "no-barrier-before-leading"  // a leader acts before it has applied all committed entries
	GuardOutlivesLease    Name = "guard-outlives-its-lease"   // a guard is not revoked when the view cannot be confirmed
	LoopNotJoined         Name = "loop-not-joined"            // the next epoch does not wait for the loops of the one before
	AgentIgnoresEpochs    Name = "agent-ignores-epochs"       // an agent accepts dispatches from a replaced scheduler
	AckBeforeCommit       Name = "ack-before-commit"          // a batch is acknowledged before BatchResults.Close
	HeaderUnchecked       Name = "header-id-unchecked"        // a Raft header may name another node than the certificate
	CommittedTokenExpires Name = "committed-token-expires"    // a node rolls back by itself after it has committed its token
	CursorBySeq           Name = "cursor-by-seq"              // the outbox is read by its bigserial alone

	CancelBeforeInactive   Name = "cancel-before-inactive"   // a revocation cancels the context of a guard that is still active
	InvalidateBeforeCancel Name = "invalidate-before-cancel" // a revocation invalidates the epoch before it cancels the context

	PointerNotFenced Name = "pointer-not-fenced" // a successor reads a channel's pointer without raising its epoch
	ContractUngated  Name = "contract-ungated"   // a requested contract step runs although something holds it back

	GenerationReused Name = "generation-reused" // a recovery overlooks the generation that the artifact store names

	BuildSubmittedTwice Name = "build-submitted-twice" // a successor submits a build's run anew instead of finding it by its key

	LiveBeforeEveryCommit Name = "live-before-every-commit"   // a rollout goes live although a host may still revert
	TaskLostBeforeLease   Name = "task-lost-before-its-lease" // a task counts as lost once its host is absent, although it may still run

	SecretRightOfThePlan Name = "secret-right-of-the-plan" // a job gets its secrets although the right was taken away while it waited

	OrderNotResumed Name = "order-not-resumed" // a successor orders a certificate anew instead of resuming the stored order

	ErrorSwallowed Name = "error-swallowed" // a step of a rollout that was not stored counts as a success
	GuardMissing   Name = "guard-missing"   // a build's run is submitted without the role's fence

	MoveIgnoresStop      Name = "move-ignores-stop"       // an old home keeps serving after its stop for a move
	EmptiedHomeStarts    Name = "emptied-home-starts"     // a new home that has lost its disk starts empty
	StopEndsWithDatabase Name = "stop-ends-with-database" // a restored database lets an old home serve again

	TimersNeverGrow Name = "timers-never-grow" // elections keep the configured timeout
	HungVoterCounts Name = "hung-voter-counts" // a voter whose disk hangs counts as available
)

// Names lists all faults.
func Names() []Name {
	return []Name{
		CommittedTokenExpires,
		PlainReadFence, KeyShareFence, FenceInsideStatement, NoBarrier, GuardOutlivesLease,
		LoopNotJoined, AgentIgnoresEpochs, AckBeforeCommit, HeaderUnchecked, CursorBySeq,
		CancelBeforeInactive, InvalidateBeforeCancel,
		PointerNotFenced, ContractUngated,
		BuildSubmittedTwice, LiveBeforeEveryCommit, TaskLostBeforeLease,
		GenerationReused, SecretRightOfThePlan, OrderNotResumed,
		MoveIgnoresStop, EmptiedHomeStarts, StopEndsWithDatabase,
		ErrorSwallowed, GuardMissing,
		TimersNeverGrow, HungVoterCounts,
	}
}
