// This file tests what a user is told when a migration is stopped before it has ended.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestInterruptedMigrationWarnsThatItsStatementMayStillRun(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const slow, warning = good + "\nbefore: [true, take=10m]", "pg_stat_activity"
		admin := w.piping("")
		w.deploy()

		admin.exits(0, "", "env", "deploy", production, w.release(slow+"\ntimeout: 20m"))
		const migrating = `SELECT count(*) FROM forge.rollouts WHERE progress->>'phase' = '` + model.Before + `'`
		w.Await("the migration runs", func() bool { return w.count(string(migrating)) > 0 })
		admin.exits(0, warning, "env", "abort", production, "--wait")

		admin.exits(1, warning, w.shipping(slow+"\ntimeout: 5s")...)
		require.NotContains(t, admin.exits(1, "before", w.shipping(good+"\nbefore: [false]")...), warning)
	})
}
