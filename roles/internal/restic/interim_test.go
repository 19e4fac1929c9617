// This file tests which interim snapshots are kept and restored.

package restic

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

func interimAt(minute int) Snapshot {
	return Snapshot{
		ID: fmt.Sprintf("%08d", minute), Time: time.Unix(int64(60*minute), 0).UTC(), Interim: true,
		Origin: restorepoint.Origin{Fleet: "ours", Generation: 1, Number: uint64(minute)},
	}
}

func TestInterimSnapshotsAreThinnedToAnHourAndOneOfEachHourOfADay(t *testing.T) {
	const last = 48 * 60
	var l Listing
	for minute := range last + 1 {
		l.Interim = append(l.Interim, interimAt(minute))
	}
	expired := l.expiredInterims(interimAt(last))
	require.Len(t, expired, len(l.Interim)-61-23)
	require.NotContains(t, expired, interimAt(last-60))
	require.NotContains(t, expired, interimAt(last-121))
	require.Contains(t, expired, interimAt(last-120))

	rehearsal := interimAt(last + 1)
	rehearsal.Origin.Generation = 2
	rehearsal.Origin = rehearsal.Origin.Continue(restorepoint.Past{Recorded: interimAt(last).Origin})
	require.Empty(t, l.expiredInterims(rehearsal), "the original fleet may still need them")
}

func TestNewestInterimSnapshotIsSoundAndOfTheSameHistory(t *testing.T) {
	unsound, foreign := interimAt(8), interimAt(9)
	unsound.Unsound, foreign.Origin.Generation = true, 2
	l := Listing{Interim: []Snapshot{interimAt(7), interimAt(6), unsound, foreign}}
	for last, want := range map[int]int{5: 7, 10: 10} {
		backup := interimAt(last)
		backup.Interim = false
		l.Complete = []Snapshot{backup}
		own := restorepoint.Expectation{Last: backup.ID, Recorded: backup.Origin}
		plan, err := restorepoint.Choose(l.Catalogue(own), restorepoint.Newest())
		require.NoError(t, err)
		require.Equal(t, interimAt(want).ID, plan.ID())
	}
}

func TestInterimSnapshotsAreListedApartUnlessIncomplete(t *testing.T) {
	tags := strings.ReplaceAll(Contents{Interim: true}.tags(restorepoint.Origin{}), ",", `","`)
	const format = `[{"id": "a", "tags": ["%s"]}, {"id": "b", "tags": ["%[1]s", "%s"]}]`
	l, err := readListing(strings.NewReader(fmt.Sprintf(format, tags, partialTag)))
	require.NoError(t, err)
	require.Equal(t, Listing{Interim: []Snapshot{{ID: "a", Interim: true}}, Partial: []Snapshot{{ID: "b"}}}, l)
}
