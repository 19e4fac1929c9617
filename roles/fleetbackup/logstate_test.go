// This file tests what the stored state of the log proves.

package fleetbackup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

func TestLogIsSafeOnlyWithABaseAndALivingReceiver(t *testing.T) {
	r := logRow{HasSlot: true, Now: noon, State: logState{SeenAt: noon}}
	state := pglog.State{History: pglog.History{ID: "first"}}
	r.State.note(state, pglog.Progress{})
	require.Equal(t, pglog.SharedState{Problem: "its first base is being taken"}, r.proved().SharedState)

	state.Base = pglog.LastBase{End: 1, At: noon.Add(-time.Hour)}
	r.State.note(state, pglog.Progress{History: "first", Current: true, SafeUntil: noon})
	r.State.note(state, pglog.Progress{History: "first", Current: true}) // A new owner has stored nothing yet.
	require.True(t, r.proved().Current)
	require.Equal(t, noon.UTC(), r.proved().SafeUntil)
	_, found := r.finding()
	require.False(t, found)

	r.Now = noon.Add(time.Minute)
	require.False(t, r.proved().Current)
	_, found = r.finding()
	require.False(t, found)
	r.Now = noon.Add(logPatience)
	f, _ := r.finding()
	require.Equal(t, "no daemon receives it", f.Evidence)

	r.State.endHistory()
	r.State.SeenAt = r.Now
	r.State.note(pglog.State{History: pglog.History{ID: "second"}}, pglog.Progress{})
	require.False(t, r.proved().Current)
	require.Equal(t, noon.UTC(), r.proved().SafeUntil)
}

func TestSlotThatDoesNotAdvanceIsAFinding(t *testing.T) {
	r := logRow{HasSlot: true, Now: noon, State: logState{SeenAt: noon}}
	stuck := pglog.Progress{History: "first", Current: true, SlotProblem: "permission denied"}
	r.State.note(pglog.State{}, stuck)
	f, _ := r.finding()
	require.Equal(t, stuck.SlotProblem, f.Evidence)

	r.State.note(pglog.State{}, pglog.Progress{History: "first", Current: true})
	_, found := r.finding()
	require.False(t, found)
}

func TestLogIsSafeOnlyUpToAGap(t *testing.T) {
	var s logState
	state := pglog.State{History: pglog.History{ID: "first"}, Base: pglog.LastBase{End: 1, At: noon.Add(-time.Hour)}}
	s.note(state, pglog.Progress{History: "first", Current: true, SafeUntil: noon})
	s.note(state, pglog.Progress{History: "first", HasGap: true, SafeUntil: noon.Add(-time.Minute)})
	require.Equal(t, noon.Add(-time.Minute), s.SafeUntil)
}
