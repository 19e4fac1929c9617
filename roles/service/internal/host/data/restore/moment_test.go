// This file tests when a recovery takes a moment, and which migrations that contains.

package restore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRecoveryLearnsOfMigrationsAndUndosFromTheLog(t *testing.T) {
	known := wire.Migrations{Marks: "blog/p:R1:1 shop/p:R3:3", Newest: "R4", Histories: []string{"old"}}
	base := restic.Snapshot{Base: restic.Base{History: "old"}, Migrations: "shop/p:R2:2"}
	notes := []string{"shop/p:R3:3:unfinished", "shop/p:R4:3:unfinished", "by a user", "x:Z:1 y:Z:1"}
	require.Equal(t, known.Marks, migrationsOf(known, true, base, notes), "the fleet knows these rollouts")

	notes = append(notes, "shop/p:R5:4:unfinished")
	require.Equal(t, "blog/p:R1:1 shop/p:R5:4:unfinished", migrationsOf(known, true, base, notes))
	require.Equal(t, known.Marks, migrationsOf(known, false, base, notes), "a live fleet knows every rollout")

	base.Base.History = "after an undo"
	require.Equal(t, "shop/p:R2:2", migrationsOf(known, true, base, nil))
}

func TestRecoveryTakesTheWALUnlessTheDumpBeganAfterItsEnd(t *testing.T) {
	at := func(seconds int) time.Time { return time.Date(2027, 1, 5, 12, 0, seconds, 0, time.UTC) }
	dump := func(began, ended int) restic.Snapshot {
		return restic.Snapshot{ID: "5ca1ab1e", Dump: true, Began: at(began), Time: at(ended)}
	}
	undated := func(ended int) restic.Snapshot { return restic.Snapshot{ID: "5ca1ab1e", Dump: true, Time: at(ended)} }
	const gap = "a piece is missing"
	for name, c := range map[string]struct { // The WAL ends at second 0.
		newest   restic.Snapshot
		gap      string
		takesWAL bool
		warning  string
	}{
		"an older dump":                     {dump(-60, -30), "", true, "^$"},
		"an order during the dump":          {dump(-5, 25), "", true, "^$"},
		"an order during a dump of an hour": {dump(-5, 3600), "", true, "^$"},
		"a gap during the dump":             {dump(-5, 25), gap, true, gap},
		"a gap before the dump":             {dump(5, 25), gap, false, "5ca1ab1e.*" + gap},
		"an idle server":                    {dump(50, 3600), "", false, "^$"},
		"a WAL that has stalled":            {dump(600, 630), "", false, "5ca1ab1e.*are lost"},
		"the files of a stopped server":     {restic.Snapshot{Time: at(3600)}, "", false, "^$"},
		"an older undated dump":             {undated(-30), "", true, "^$"},
		"an order during an undated dump":   {undated(25), "", true, "5ca1ab1e"},
		"a much later undated dump":         {undated(130), "", false, "5ca1ab1e.*are lost"},
	} {
		takesWAL, warning := weighEnd(c.newest, model.Snapshot{ID: "end", Time: at(0)}, c.gap)
		require.Equal(t, c.takesWAL, takesWAL, name)
		require.Regexp(t, c.warning, warning, name)
	}
}
