// This file draws histories of what a team does and suffers, and shrinks those that break an invariant.

package services

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// deed is something that the team does.
type deed string

const (
	shipSound    deed = "ship"
	shipHarmful  deed = "ship-harmful"
	shipCrashing deed = "ship-crashing"
	shipDying    deed = "ship-dying"
	shipHalfway  deed = "ship-halfway"
	shipOlder    deed = "ship-older-branch" // its files lack the volume and the protection
	shipEdited   deed = "ship-edited"       // the last service.yaml, with one more line
	shipAgain    deed = "ship-again"        // the last job
	setVariable  deed = "set-variable"
	rollBack     deed = "roll-back"
	failAndPanic deed = "fail-and-roll-back" // a version fails, and the team then runs env rollback
	undoNewest   deed = "undo"
	undoFurther  deed = "undo-to"
	cancelUndo   deed = "cancel-undo"
	takeBackup   deed = "back-up"
	restoreData  deed = "restore"
	followAdvice deed = "follow-advice" // until the site works
	takeAdvice   deed = "take-advice"   // once, even if the site works
	deployWorker deed = "deploy-worker" // a second application on the database gets the live version
	harmStaging  deed = "harm-staging"  // with an odd choice, its backup_first is copied from production
	undoStaging  deed = "undo-staging"
	// strayStaging gives staging production's uses and backup_first, and the URL of a database of its own. It then
	// harms and undoes that.
	strayStaging deed = "stray-staging"
)

// mishap is something that is broken while a command runs, and is repaired afterwards.
type mishap string

const (
	fullDisk      mishap = "full-disk"
	lockedBackups mishap = "locked-backups"
	removedSecret mishap = "removed-secret"
	// The following need three machines and a database elsewhere. The event's choice selects the machine.
	machineOff  mishap = "machine-off"  // it is already off when the command begins
	lostMachine mishap = "lost-machine" // it loses its power while the command runs
	failover    mishap = "failover"     // the shop's database and the fleet's are away for a while
	rehearsal   mishap = "rehearsal"    // a recovered copy of the fleet has taken the database over
)

// isTolerated reports whether an undo and a restore must succeed despite the mishap.
func (m mishap) isTolerated() bool { return m == machineOff || m == lostMachine || m == failover }

// deeds lists each deed as often as it should be drawn.
var deeds = []deed{
	shipSound, shipSound, shipHarmful, shipCrashing, shipDying, shipHalfway, shipOlder, shipEdited, shipEdited, shipAgain, setVariable,
	rollBack, undoNewest, undoNewest, undoNewest, undoNewest, undoFurther, cancelUndo, takeBackup, restoreData, restoreData, followAdvice,
	failAndPanic,
}

// event is one step of a history.
type event struct {
	deed   deed
	choice int  // selects a snapshot or a version
	killAt int  // the request after which the command is killed, or 0
	repeat bool // whether a killed command is repeated
	mishap mishap
	after  time.Duration // how long after the command's start a machine is lost, or a failover begins
	// The next event does not wait if the undo of this one reaches the moment leaveAt. Its terminal is then lost.
	leaveAt model.Phase
	next    deed
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// anyEvent draws from everything that a team does to one application.
func anyEvent(random *rand.Rand) event {
	e := event{deed: oneOf(random, deeds...), choice: random.IntN(4)}
	if random.IntN(4) == 0 {
		e.killAt, e.repeat = 1+random.IntN(6), random.IntN(2) == 0
	}
	return e
}

// badDayEvent draws mostly harm and undos, amid mishaps, other commands and other environments.
func badDayEvent(random *rand.Rand) event {
	e := event{choice: random.IntN(4), deed: oneOf(random,
		shipHarmful, shipHarmful, shipHarmful, shipHarmful, shipHalfway, shipSound, shipSound,
		undoNewest, undoNewest, undoNewest, undoNewest, undoNewest, undoNewest, undoFurther,
		harmStaging, harmStaging, undoStaging, undoStaging, deployWorker, rollBack, takeAdvice, followAdvice,
		failAndPanic,
	)}
	switch n := random.IntN(10); {
	case e.deed == undoNewest && n < 5:
		switching, starting := endOf(model.UndoSwitching), endOf(model.UndoStarting)
		e.leaveAt = oneOf(random, model.Fetch, endOf(model.UndoStopping), switching, switching, starting)
		e.next = oneOf(random, cancelUndo, cancelUndo, cancelUndo, cancelUndo, shipSound, takeBackup, restoreData)
	case e.deed == undoNewest && n < 8, e.deed == shipSound && n < 3:
		e.mishap = oneOf(random, fullDisk, lockedBackups, removedSecret)
	}
	return e
}

// elsewhereEvent draws a bad day on three machines, amid their faults. Instead of a staging copy it has restores,
// a rehearsal beside the living fleet, and an application whose URL leads elsewhere.
func elsewhereEvent(random *rand.Rand) event {
	e := badDayEvent(random)
	switch e.deed {
	case harmStaging:
		e.deed = oneOf(random, shipHarmful, takeBackup, strayStaging, strayStaging)
	case undoStaging:
		e.deed = oneOf(random, undoNewest, restoreData)
	}
	switch {
	case e.leaveAt != "", e.deed == deployWorker, e.deed == strayStaging, random.IntN(3) == 0:
	case e.deed == undoNewest, e.deed == undoFurther, e.deed == restoreData:
		e.mishap = oneOf(random, machineOff, lostMachine, lostMachine, failover, failover, rehearsal, rehearsal)
		e.after = time.Duration(random.IntN(16_000)) * time.Millisecond // The load takes ten seconds.
	case random.IntN(2) == 0:
		e.mishap = machineOff
	}
	return e
}

// drawHistory draws a number for each event. Zero stands for no event, so that shrinking deletes events. The others seed a
// uniform choice, because rapid prefers small numbers.
func drawHistory(t *rapid.T, draw func(*rand.Rand) event) (events []event) {
	const length = 14
	for i, n := range rapid.SliceOfN(rapid.Uint32(), length, length).Draw(t, "events") {
		if n != 0 {
			events = append(events, draw(rand.New(rand.NewPCG(uint64(n), uint64(i)))))
		}
	}
	return events
}

func TestRandomHistoriesOfAnEnvironmentLoseNothing(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 4, 40)
	checkHistories(t, 1, (*world).openShop, anyEvent)
}

func TestRandomHistoriesOfBadDaysLoseNothing(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 3, 40)
	checkHistories(t, 1, (*world).openShop, badDayEvent)
}

func TestRandomHistoriesOfADatabaseElsewhereLoseNothing(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 2, 20)
	checkHistories(t, 3, (*world).openShopElsewhere, elsewhereEvent)
}

// The worker migrates the restored data, so the site's own history has no version that fits the later snapshots.
func TestAdviceLeadsBackAfterARestoreOfDataThatPrecedesEveryMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		events := []event{{deed: restoreData}, {deed: deployWorker}, {deed: shipHalfway}}
		require.Empty(t, live(w.openShop(), events))
	})
}

func TestDeploymentThatIsNotAwaitedSaysThatTheSiteIsInMaintenance(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		require.NotContains(t, s.admin.exits(0, "", "env", "deploy", storefront, "sound1"), "maintenance")
		s.admin.exits(0, "", "env", "maintenance", "on", storefront)
		s.admin.exits(0, "env maintenance off "+storefront, "env", "deploy", storefront, "sound1")
	})
}

func TestUndoAnnouncesAnEarlierSnapshotAfterASkippedBackup(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		events := []event{{deed: shipSound, mishap: lockedBackups}, {deed: takeAdvice}, {deed: undoNewest}}
		require.Empty(t, live(w.openShop(), events))
	})
}

func TestRollbackAfterAFailedVersionLosesNothing(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		events := []event{{deed: shipSound}, {deed: failAndPanic, choice: 2}, {deed: takeAdvice}, {deed: failAndPanic}}
		require.Empty(t, live(w.openShop(), events))
	})
}

func TestNeitherARehearsalNorAStrayApplicationLosesOrders(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		require.Empty(t, live(w.openShopElsewhere(), []event{
			{deed: shipHarmful}, {deed: strayStaging}, {deed: strayStaging, choice: 1},
			{deed: undoNewest, mishap: rehearsal}, {deed: restoreData, mishap: rehearsal}, {deed: undoNewest},
		}))
	})
}

func TestRestoreBesideAStrayApplicationOutlastsAMachineThatIsOff(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		events := []event{{deed: strayStaging, choice: 1}, {deed: restoreData, choice: 3, mishap: machineOff}}
		require.Empty(t, live(w.openShopElsewhere(), events))
	})
}

func TestNoApplicationWritesWhatAnUndoOrARestoreDiscards(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		require.Empty(t, live(w.openShopElsewhere(), []event{
			{deed: shipHarmful}, {deed: deployWorker}, {deed: takeBackup}, {deed: restoreData}, {deed: undoNewest},
		}))
	})
}

func checkHistories(t *testing.T, daemons int, open func(*world) *shop, draw func(*rand.Rand) event) {
	// Shrinking tries hundreds of numbers for each event, and a history takes seconds. So it runs only those that
	// omit events of the last failure, and each of them once.
	var failed []event
	violations := map[string]string{}
	rapid.Check(t, func(drawn *rapid.T) {
		events := drawHistory(drawn, draw)
		history := fmt.Sprint(events)
		if _, known := violations[history]; !known && (failed == nil || isSubsequence(events, failed)) {
			violations[history] = "the simulation has failed"
			t.Run(fmt.Sprint(len(violations)), func(t *testing.T) {
				runWorld(t, daemons, func(*config.Config) {}, func(_ *testing.T, w *world) {
					violations[history] = live(open(w), events)
				})
			})
			if violations[history] != "" {
				failed = events
			}
		}
		require.Empty(drawn, violations[history], history)
	})
}

func isSubsequence(part, whole []event) bool {
	for _, e := range whole {
		if len(part) > 0 && part[0] == e {
			part = part[1:]
		}
	}
	return len(part) == 0
}

// Staging's file names production's database, and the deployment has also backed up staging's own.
func TestUndoOfStagingWithACopiedFileLeavesProductionAlone(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		history := []event{{deed: harmStaging, choice: 1}, {deed: takeBackup}, {deed: undoStaging}}
		require.Empty(t, live(w.openShop(), history))
	})
}
