// This file tests what the stored state of the log proves.

package fleetbackup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

func TestLogIsSafeOnlyWithABaseAndALivingReceiver(t *testing.T) {
	r := logRow{HasSlot: true, Now: noon, State: logState{History: pglog.History{ID: "first"}, SeenAt: noon}}
	r.State.note(pglog.Status{Current: true, SafeUntil: noon})
	require.Equal(t, pglog.SharedState{Problem: "its first base is being taken"}, r.proved().SharedState)

	r.State.Base.End, r.State.Spans = 1, []pglog.Span{{History: "first"}}
	r.State.note(pglog.Status{Current: true, SafeUntil: noon})
	r.State.note(pglog.Status{Current: true}) // A new owner's receiver has stored nothing yet.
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
	r.State.History.ID, r.State.SeenAt = "second", r.Now
	r.State.note(pglog.Status{Current: true, SafeUntil: r.Now})
	require.False(t, r.proved().Current)
	require.Equal(t, noon.UTC(), r.proved().SafeUntil)
}

func TestSlotThatDoesNotAdvanceIsAFinding(t *testing.T) {
	r := logRow{HasSlot: true, Now: noon, State: logState{Base: pglog.LastBase{End: 1}, SeenAt: noon}}
	stuck := pglog.SlotProblem{Cause: "permission denied", Since: time.Now().Add(-time.Hour)}
	r.State.note(pglog.Status{Current: true, Slot: stuck})
	f, _ := r.finding()
	require.Equal(t, stuck.Cause, f.Evidence)

	r.State.note(pglog.Status{Current: true})
	_, found := r.finding()
	require.False(t, found)
}
