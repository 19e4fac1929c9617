// This file tests which migrations a moment contains.

package restore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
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
