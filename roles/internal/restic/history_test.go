// This file tests the rules for backup histories. It compares their results with a reference model
// that tracks the true ancestry of each snapshot's data.

package restic

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// world simulates a backup repository that is shared by up to three copies of one fleet.
type world struct {
	Repository
	t        *testing.T
	now      time.Time
	stored   []Snapshot
	taken    int
	takenBy  map[string]*fleetCopy
	pastOf   map[string]map[string]bool // for each snapshot, the set of its ancestors and itself
	decided  map[string]bool            // the snapshots whose history an operator has rejected
	deleting *fleetCopy
	seen     map[string]int // seen counts how often each notable situation has occurred, so that the test can check that it covered them all.
}

// fleetCopy is one copy of the fleet in the test: production, a rehearsal of a recovery, or a restored fleet.
type fleetCopy struct {
	database restorepoint.Expectation
	host     restorepoint.Past
	released bool          // released is true if this fleet runs Forgeyard 0.7.0, which does not record which backup history a snapshot belongs to.
	clock    time.Duration // the clock skew of this copy of the fleet
	fork     restorepoint.Fork
	past     map[string]bool
}

func newWorld(t *testing.T, seen map[string]int) (*world, *fleetCopy) {
	w := &world{t: t, now: noon, takenBy: map[string]*fleetCopy{}, pastOf: map[string]map[string]bool{}, decided: map[string]bool{}, seen: seen}
	return w, &fleetCopy{database: restorepoint.Expectation{Origin: restorepoint.Origin{Fleet: "ours", Generation: 1}}, past: map[string]bool{}}
}

func (w *world) listing() Listing { return Listing{Complete: slices.Clone(w.stored)} }

func (w *world) List(context.Context) (Listing, error) { return w.listing(), nil }

func (w *world) Forget(_ context.Context, snapshots []Snapshot) error {
	for _, s := range snapshots {
		require.True(w.t, w.deleting.past[s.ID], "%s was stored by another copy since they parted", s.ID)
		w.stored = slices.DeleteFunc(w.stored, func(other Snapshot) bool { return other.ID == s.ID })
		if w.takenBy[s.ID] != w.deleting {
			w.seen["the shared past expires"]++
		}
	}
	return nil
}

func (w *world) backUp(c *fleetCopy, size int64, keep Keep) Outcome {
	c.database.Origin.Number++
	origin := c.database.Origin
	if !c.released {
		c.host.Recorded = c.database.Recorded
		if last, found := w.listing().Find(c.database.Last); found && c.host.Recorded.Fleet == "" {
			c.host.Recorded = last.Origin
		}
		origin = origin.Continue(c.host)
		c.host.Taken, c.database.Recorded = origin, origin
	}
	w.taken++
	s := Snapshot{ID: fmt.Sprintf("%08d", w.taken), Time: w.now.Add(c.clock), Bytes: size}
	s.readTags(strings.Split(Contents{}.tags(origin), ","))
	c.past[s.ID] = true
	c.database.Last, c.database.Restored = s.ID, false
	w.stored = append(w.stored, s)
	w.takenBy[s.ID], w.pastOf[s.ID] = c, maps.Clone(c.past)
	w.deleting = c
	outcome, err := Conclude(w.t.Context(), w, s, Retention{Keep: keep})
	require.NoError(w.t, err, "another history stops no backup")
	c.fork = outcome.Fork
	return outcome
}

// restore simulates restoring a saved database as a new copy of the fleet. If Choose finds the backup
// history ambiguous, restore picks a random backup snapshot, as if an operator had named one.
func (w *world) restore(saved fleetCopy, generation uint64, anyOf func(int) int) *fleetCopy {
	c := &fleetCopy{database: saved.database, released: saved.released, past: maps.Clone(w.pastOf[saved.database.Last])}
	c.database.Origin.Generation, c.database.Restored = generation, true
	s, err := w.listing().lastBackup(c.database)
	if err != nil {
		require.ErrorIs(w.t, err, restorepoint.ErrForked)
		s = w.stored[anyOf(len(w.stored))]
		w.seen["a restored fleet asks"]++
	} else {
		require.Same(w.t, w.takenBy[saved.database.Last], w.takenBy[s.ID], "the restore has left the history that it continues")
		w.requireNothingPassedOver(s)
		w.seen["a restored fleet chooses"]++
	}
	c.host.Restored = s.Origin
	maps.Copy(c.past, w.pastOf[s.ID])
	return c
}

func (w *world) requireNothingPassedOver(chosen Snapshot) {
	for _, s := range w.stored {
		require.True(w.t, w.pastOf[chosen.ID][s.ID] || w.decided[s.ID], "%s was preferred to %s unasked", chosen.ID, s.ID)
	}
}

func (w *world) accept(c *fleetCopy, keep Keep) {
	w.backUp(c, 100, keep)
	for _, s := range w.stored {
		w.decided[s.ID] = w.decided[s.ID] || !c.past[s.ID]
	}
	w.seen["a fork is accepted"] += len(c.fork.Heads)
	c.database.Recorded.Overrules = c.database.Recorded.Overrules.With(c.fork.Heads...)
	require.Zero(w.t, w.backUp(c, 100, keep).Fork)
	s, err := w.listing().lastBackup(restorepoint.Expectation{})
	require.NoError(w.t, err)
	require.Equal(w.t, c.database.Last, s.ID)
}

func (w *world) checkRestores(copies []*fleetCopy) {
	for _, c := range copies {
		if _, kept := w.listing().Find(c.database.Last); kept && !c.database.Restored {
			s, err := w.listing().lastBackup(c.database)
			require.NoError(w.t, err)
			require.Equal(w.t, c.database.Last, s.ID, "a running fleet restores from its own history")
		}
	}
	if s, err := w.listing().lastBackup(restorepoint.Expectation{}); err == nil {
		w.requireNothingPassedOver(s)
	} else {
		w.seen["the restore of a whole fleet asks"]++
	}
}

func TestRestoreChoosesSafelyAmongRandomlyForkedBackupHistories(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(120) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			w, first := newWorld(t, seen)
			first.released = random.IntN(3) == 0
			// Forgeyard 0.7.0 cannot distinguish two backup histories with the same generation, so allow that case only for newer versions.
			mayCollide := !first.released
			keep := Keep{Last: 1 + random.IntN(4), Daily: random.IntN(4)}
			w.backUp(first, 100, keep)
			copies, saved := []*fleetCopy{first}, []fleetCopy{*first}
			for range 50 {
				w.now = w.now.Add(time.Duration(random.IntN(30)) * time.Hour)
				switch c, action := copies[random.IntN(len(copies))], random.IntN(14); {
				case action == 0 && len(copies) < 3:
					from, generation := saved[random.IntN(len(saved))], uint64(len(copies)+1)
					if mayCollide {
						generation = from.database.Origin.Generation + 1
					}
					copies = append(copies, w.restore(from, generation, random.IntN))
				case action == 1:
					c.clock = time.Duration(random.IntN(20000)-10000) * time.Hour
				case action == 2:
					c.released = false
				case action == 3 && !c.released:
					w.accept(c, keep)
				case action < 7:
					saved = append(saved, *c)
				default:
					w.backUp(c, 100, keep)
				}
				w.checkRestores(copies)
			}
		})
	}
	require.Len(t, seen, 5)
	require.NotContains(t, slices.Collect(maps.Values(seen)), 0)
}

func TestBackupsRunUnattendedForAYear(t *testing.T) {
	for seed := range uint64(3) {
		random := rand.New(rand.NewPCG(seed, 0))
		w, c := newWorld(t, map[string]int{})
		size := int64(1000)
		for day := 1; day <= 365; day++ {
			w.now = w.now.AddDate(0, 0, 1)
			size += random.Int64N(size / 20)
			if day%30 == 0 {
				size -= random.Int64N(size / 2)
			}
			if day%100 == 0 {
				c = w.restore(*c, c.database.Origin.Generation+1, random.IntN)
			}
			outcome := w.backUp(c, size, Keep{Last: 3, Weekly: 4})
			require.Empty(t, outcome.Shrunk+outcome.Fork.Description)
			w.checkRestores([]*fleetCopy{c})
		}
		require.Zero(t, w.seen["a restored fleet asks"]+w.seen["the restore of a whole fleet asks"])
		require.LessOrEqual(t, len(w.stored), 7)
	}
}

func TestClonedFleetDoesNotPruneTheNewestProductionSnapshot(t *testing.T) {
	w, production := newWorld(t, map[string]int{})
	w.backUp(production, 100, Keep{Last: 1})
	rehearsal := w.restore(*production, 2, nil)
	w.backUp(rehearsal, 100, Keep{Last: 1})
	s, err := w.listing().lastBackup(production.database)
	require.NoError(t, err)
	require.Equal(t, production.database.Last, s.ID)
}
