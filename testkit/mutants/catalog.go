// Package mutants does mutation testing: it plants one bug at a time in the product, and runs the test that must catch it.
//
// A fault is a patch in the testdata folder of its test. It is applied with go build -overlay, so the product's code has
// no trace of it. patch.go describes the format.
package mutants

import "github.com/forgeyard/forgeyard/migrations/mutant"

// Case is a fault and the test that must catch it.
type Case struct {
	Mutant mutant.Name
	Breaks string // the guarantee that the fault breaks
	Test   Test
}

// Test is one test of a package.
type Test struct {
	Package string // from the root of the module, such as "roles/store"
	Run     string // what -test.run selects
}

// Catalog lists each deliberately injected bug (a mutant), together with the test that must detect it.
func Catalog() []Case {
	// These tests draw their histories, so none is written for a mutant.
	serverHistories := Test{"cmd/forgeyard/internal/installer", "^TestRandomHistoriesOfServersLoseNothing$"}
	environmentHistories := Test{"testkit/suites/services", "^TestRandomHistoriesOfAnEnvironmentLoseNothing$"}
	badDays := Test{"testkit/suites/services", "^TestRandomHistoriesOfBadDaysLoseNothing$"}
	return []Case{
		{
			mutant.PlainReadFence, "the fence row is read without a lock: a takeover does not wait for the writers before it",
			Test{"roles/store", "^TestFenceRejectsStaleWritersInEveryInterleaving$"},
		},
		{
			mutant.KeyShareFence, "FOR KEY SHARE does not hold up the takeover's update of the fence row",
			Test{"roles/store", "^TestFenceRejectsStaleWritersInEveryInterleaving$"},
		},
		{
			mutant.FenceInsideStatement, "the snapshot is older than the lock: a write that waited for a takeover sees the fence before it",
			Test{"roles/store", "^TestFenceRejectsAStaleWriteQueuedBehindATakeover$"},
		},
		{
			mutant.AckBeforeCommit, "a batch whose commit fails is acknowledged",
			Test{"roles/store", "^TestWriteIsAcknowledgedOnlyAfterItsCommit$"},
		},
		{
			mutant.GenerationReused, "two recoveries from one dump take the same generation, and agents refuse the second",
			Test{"cmd/forgeyard/internal/storesite", "^TestTwoRecoveriesFromOneDumpGetDifferentGenerations$"},
		},
		{
			mutant.NoBarrier, "a leader decides by a state that lacks committed entries",
			Test{"cluster/raftnode", "^TestNewLeaderAppliesAllEarlierEntriesBeforeItLeads$"},
		},
		{
			mutant.TimersNeverGrow, "on slow disks no election ends within its timeout",
			Test{"testkit/bubble", "^TestDeadLeaderIsReplacedOnSlowDisks$/^150ms_just_now$"},
		},
		{
			mutant.HungVoterCounts, "can-stop lets the leader go although the others cannot elect a new one",
			Test{"testkit/bubble", "^TestVoterWithAHungDiskDoesNotCountAsHealthy$"},
		},
		{
			mutant.GuardOutlivesLease, "an owner that is cut off goes on",
			Test{"cluster", "^TestGuardIsRevokedBeforeItsRoleStopsWhateverTheCause$/^link_cut_for_a_second$"},
		},
		{
			mutant.CancelBeforeInactive, "work that a revocation wakes still passes the guard's check",
			Test{"cluster", "^TestGuardIsRevokedBeforeItsRoleStopsWhateverTheCause$/^vacated$"},
		},
		{
			mutant.InvalidateBeforeCancel, "an epoch is invalid while its work has not been told to stop",
			Test{"cluster", "^TestGuardIsRevokedBeforeItsRoleStopsWhateverTheCause$/^vacated$"},
		},
		{
			mutant.LoopNotJoined, "loops of two epochs of a role run at a time",
			Test{"actors", "^TestNextRoleInstanceWaitsForAStuckLoop$"},
		},
		{
			mutant.AgentIgnoresEpochs, "an agent starts what an overtaken scheduler ordered",
			Test{"roles/runner", "^TestAgentRefusesStaleEpochsEvenAfterARestart$"},
		},
		{
			mutant.SecretRightOfThePlan, "a job gets a secret whose right was taken away",
			Test{"testkit/suites/builds", "^TestStoredSecretsReachOnlyTheirJobs$"},
		},
		{
			mutant.OrderNotResumed, "a failover gets a second certificate for one name",
			Test{"testkit/suites/services", "^TestCertificateIsIssuedOnceDespiteFailoverAtAnyACMEStep$"},
		},
		{
			mutant.BuildSubmittedTwice, "one push runs its jobs twice",
			Test{"testkit/suites/builds", "^TestBuildCompletesWhenTheCoordinatorIsLostAtAnyStep$/^killed$"},
		},
		{
			mutant.LiveBeforeEveryCommit, "a receipt says live while a host has gone back to the old revision",
			Test{"testkit/suites/services", "^TestRolloutFailsIfAHostIsPartitionedBeforeItCommits$"},
		},
		{
			mutant.TaskLostBeforeLease, "a task runs on two hosts at once",
			Test{"testkit/suites/services", "^TestScheduledTaskNeverOverlapsDespiteRolloutsRebootsAndFailovers$"},
		},
		{
			mutant.MoveIgnoresStop, "a move loses writes, and two hosts serve",
			Test{"roles/service/internal/daemon/plan", "^TestRestoresAndMovesStaySafeUnderEveryFaultSequence$/^.faults:1_dumpsAtAnyStep:false.$"},
		},
		{
			mutant.EmptiedHomeStarts, "a database serves from empty volumes",
			Test{"roles/service/internal/daemon/plan", "^TestRestoresAndMovesStaySafeUnderEveryFaultSequence$/^.faults:1_dumpsAtAnyStep:false.$"},
		},
		{
			mutant.StopEndsWithDatabase, "two hosts serve after a restore of the database",
			Test{"roles/service/internal/daemon/plan", "^TestRestoresAndMovesStaySafeUnderEveryFaultSequence$/^.faults:1_dumpsAtAnyStep:false.$"},
		},
		{
			mutant.ErrorSwallowed, "a rollout cannot go on, and neither its status nor doctor says so",
			Test{"testkit/suites/services", "^TestFailingEnvironmentDoesNotBlockOthers$"},
		},
		{
			mutant.GuardMissing, "a coordinator whose epoch is over still starts a build's jobs",
			Test{"testkit/suites/builds", "^TestBuildWritesItsRunAndReleaseOnlyInFencedTransactions$"},
		},
		{
			mutant.HeaderUnchecked, "a node votes and appends in the name of another",
			Test{"transport/rafttransport", "^TestRequestThatClaimsAnotherNodesIDIsRefused$/^vote_id$"},
		},
		{
			mutant.CommittedTokenExpires, "a node serves the old modules while the deployment may have gone live",
			Test{"roles/deploy/internal/participant", "^TestNodeReadsTheOutcomeOfAnExpiredDeploymentFromTheDatabase$"},
		},
		{
			mutant.CursorBySeq, "an event of a transaction that commits late is never read",
			Test{"roles/events", "^TestReaderDoesNotMissAnEventThatCommitsOutOfOrder$"},
		},
		{
			mutant.PointerNotFenced, "a paused coordinator publishes a promotion that its successor has failed",
			Test{"roles/release", "^TestFormerCoordinatorCannotPublishAPromotionThatHasSinceFailed$"},
		},
		{
			mutant.ContractUngated, "a column is dropped under a member that runs an older build",
			Test{"roles/migration", "^TestDestructiveMigrationWaitsForOlderMembers$"},
		},
		{mutant.RestoreContinuesOlderSnapshot, "a second move loses the writes since the first", serverHistories},
		{mutant.RecoverySkipsMigration, "a recovery succeeds although the code does not fit the data", serverHistories},
		{mutant.UndoTakesPreviousSnapshot, "an undo discards the orders of a sound version", environmentHistories},
		{mutant.UndoneImageShipsAgain, "a harmful migration runs again unasked", environmentHistories},
		{mutant.VolumeDroppedByOmission, "an older branch takes the uploads off the site", environmentHistories},
		{
			mutant.SwitchIgnoresOIDs, "a late switch sets a newer database aside",
			Test{"roles/service/internal/dumps", "^TestExternalSwitchLeavesAReplacedDatabaseAlone$"},
		},
		{
			mutant.SwitchIgnoresGeneration, "a fleet from before a recovery replaces its successor's database",
			Test{"roles/service/internal/dumps", "^TestSwitchIsRefusedForAnotherGeneration$"},
		},
		{
			mutant.DrillLoadsAsSuperuser, "every drill passes, and no snapshot restores",
			Test{"roles/service/internal/dumps", "^TestDrillFailsWhereTheRestoreWould$"},
		},
		{
			mutant.LogConfirmedBeforeUpload, "a receiver that is killed while the bucket is away loses commits",
			Test{"roles/internal/pglog", "^TestServerKeepsWhatTheBucketHasNotTaken$"},
		},
		{
			mutant.LogGapUnchecked, "a moment after a missing piece is offered",
			Test{"roles/internal/pglog", "^TestMissingPieceIsNamedWithTheMomentsThatRemain$"},
		},
		{
			mutant.DumpCountsFromItsEnd, "a recovery silently loses the orders from while a dump ran",
			Test{"roles/internal/restorepoint", "^TestNewestLacksNoWriteOfASoundPointUnlessItSaysSo$"},
		},
		{
			mutant.JournalScansUnguarded, "a moment of a busy SQLite is damaged",
			Test{"roles/service/internal/host/journal", "^TestEveryMomentOfSQLiteHasAPrefixOfItsCommits$"},
		},
		{
			mutant.PreviewErasesOthers, "the erasure of a preview stops and deletes production",
			Test{"testkit/suites/services", "^TestErasureSparesAnEnvironmentThatIsNotThePreviews$"},
		},
		{mutant.UndoProbesWithoutDomain, "an undo discards the data, and the old version is never healthy", badDays},
		{mutant.UndoRestoresUnusedData, "an undo of staging discards production's orders", badDays},
		{mutant.CancelHidesLoss, "a cancelled undo has discarded orders, and does not say so", badDays},
		{mutant.UndoClosesBeforeCheck, "an undo that cannot succeed closes the site", badDays},
		{
			mutant.UndoLetsWorkerRun, "a worker finishes jobs whose results an undo then discards",
			Test{"testkit/suites/services", "^TestNoApplicationWritesWhatAnUndoOrARestoreDiscards$"},
		},
	}
}

// Quick returns the mutation tests that are cheap enough to run for every code change. Each runs the tests of one small package, and needs no server.
func Quick() []Case {
	var quick []Case
	for _, c := range Catalog() {
		switch c.Mutant {
		case mutant.GuardOutlivesLease, mutant.CancelBeforeInactive, mutant.InvalidateBeforeCancel, mutant.LoopNotJoined, mutant.HeaderUnchecked:
			quick = append(quick, c)
		}
	}
	return quick
}
