// Package mutant names the bugs that can be injected into a test build, to prove that the tests detect them.
//
// Each fault is a patch that testkit/mutants applies while it compiles a test. The product does not import this package.
package mutant

// Name identifies one bug that can be injected.
type Name string

// These are the bugs that can be injected.
const (
	PlainReadFence       Name = "plain-read-fence"           // the fence row is read without the lock
	KeyShareFence        Name = "key-share-fence"            // a FOR KEY SHARE row lock replaces the advisory lock
	FenceInsideStatement Name = "fence-inside-the-statement" // The fence is locked and read inside the writing SQL statement, instead of before it.
	NoBarrier            Name = "no-barrier-before-leading"  // a leader acts before it has applied all committed entries
	GuardOutlivesLease   Name = "guard-outlives-its-lease"   // a guard is not revoked when the view cannot be confirmed
	LoopNotJoined        Name = "loop-not-joined"            // a role's next instance starts without waiting for the loops of the previous one
	AgentIgnoresEpochs   Name = "agent-ignores-epochs"       // an agent accepts dispatches from a replaced scheduler
	// AckBeforeCommit is a planted bug that acknowledges a write before BatchResults.Close has committed it.
	AckBeforeCommit Name = "ack-before-commit"
	HeaderUnchecked Name = "header-id-unchecked" // HeaderUnchecked skips the check that the sender named in a Raft message matches the peer's certificate.
	// CommittedTokenExpires makes a node roll a deployment back by itself although it has already committed that deployment.
	CommittedTokenExpires Name = "committed-token-expires"
	CursorBySeq           Name = "cursor-by-seq" // the event outbox is read by sequence number alone, which can skip late commits

	CancelBeforeInactive   Name = "cancel-before-inactive"   // a revocation cancels the context of a guard that is still active
	InvalidateBeforeCancel Name = "invalidate-before-cancel" // a revocation invalidates the epoch before it cancels the context

	// PointerNotFenced injects a bug: a new release coordinator reads a channel's published version while
	// the previous coordinator can still overwrite it.
	PointerNotFenced Name = "pointer-not-fenced"
	ContractUngated  Name = "contract-ungated" // a requested schema cleanup (contract step) runs although its preconditions are not met

	GenerationReused Name = "generation-reused" // a recovery ignores the generation that is recorded in the artifact store, and reuses it

	BuildSubmittedTwice Name = "build-submitted-twice" // a new coordinator submits a build's run again instead of finding it by its idempotency key

	LiveBeforeEveryCommit Name = "live-before-every-commit"   // a rollout goes live although a host may still revert
	TaskLostBeforeLease   Name = "task-lost-before-its-lease" // a task counts as lost as soon as its host disconnects, although it may still be running

	SecretRightOfThePlan Name = "secret-right-of-the-plan" // a job gets its secrets although its right to them was withdrawn while it was queued

	OrderNotResumed Name = "order-not-resumed" // a new coordinator orders a certificate again instead of resuming the stored ACME order

	ErrorSwallowed Name = "error-swallowed" // a rollout step counts as a success although it could not be stored
	GuardMissing   Name = "guard-missing"   // a build's run is submitted without checking that the submitting role's epoch is still current

	// MoveIgnoresStop makes the old host keep serving after it was told to stop, when an environment's data moves to another host.
	MoveIgnoresStop Name = "move-ignores-stop"
	// EmptiedHomeStarts makes an environment's new home host start the service with empty volumes after the host loses its disk.
	EmptiedHomeStarts Name = "emptied-home-starts"
	// StopEndsWithDatabase is a planted bug: after a database restore, an environment's former home host starts serving it again.
	StopEndsWithDatabase Name = "stop-ends-with-database"

	TimersNeverGrow Name = "timers-never-grow" // election timeouts are never lengthened for slow disks
	HungVoterCounts Name = "hung-voter-counts" // a voter whose disk hangs counts as available

	RestoreContinuesOlderSnapshot Name = "restore-continues-older-snapshot" // a continued restore ignores that the old fleet has run again
	RecoverySkipsMigration        Name = "recovery-skips-migration"         // a recovery does not run the migration that the restored data lacks
	UndoTakesPreviousSnapshot     Name = "undo-takes-previous-snapshot"     // an undo after a reverted rollout goes one deployment too far
	SwitchIgnoresOIDs             Name = "switch-ignores-oids"              // a switch renames another database
	SwitchIgnoresGeneration       Name = "switch-ignores-generation"        // a switch passes another generation's id
	DrillLoadsAsSuperuser         Name = "drill-loads-as-superuser"         // a drill has more rights than the restore
	UndoneImageShipsAgain         Name = "undone-image-ships-again"         // an edited service.yaml ships the image that was undone
	VolumeDroppedByOmission       Name = "volume-dropped-by-omission"       // a service.yaml without a volume's line removes that volume

	LogConfirmedBeforeUpload Name = "log-confirmed-before-upload" // the server frees a log that the bucket lacks
	LogGapUnchecked          Name = "log-gap-unchecked"           // a restore is planned across a missing piece
	DumpCountsFromItsEnd     Name = "dump-counts-from-its-end"    // a recovery prefers a dump that lacks writes
	JournalScansUnguarded    Name = "journal-scans-unguarded"     // SQLite is compared while it changes
	PreviewErasesOthers      Name = "preview-erases-others"       // an erasure does not ask whose environment it is

	UndoProbesWithoutDomain Name = "undo-probes-without-domain" // the old version is probed at its address
	UndoRestoresUnusedData  Name = "undo-restores-unused-data"  // an undo restores a database that is not under uses
	CancelHidesLoss         Name = "cancel-hides-loss"          // a cancel after the switch reports no discarded data
	UndoClosesBeforeCheck   Name = "undo-closes-before-check"   // the site closes before an undo has prepared
	UndoLetsWorkerRun       Name = "undo-lets-worker-run"       // a worker writes while an undo prepares
)

// Names lists all the bugs that tests can inject on purpose.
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
		RestoreContinuesOlderSnapshot, RecoverySkipsMigration, UndoTakesPreviousSnapshot, UndoneImageShipsAgain, VolumeDroppedByOmission,
		SwitchIgnoresOIDs, SwitchIgnoresGeneration, DrillLoadsAsSuperuser,
		LogConfirmedBeforeUpload, LogGapUnchecked, DumpCountsFromItsEnd, JournalScansUnguarded, PreviewErasesOthers,
		UndoProbesWithoutDomain, UndoRestoresUnusedData, CancelHidesLoss, UndoClosesBeforeCheck, UndoLetsWorkerRun,
	}
}
