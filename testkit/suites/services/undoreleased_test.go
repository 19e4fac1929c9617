//go:build e2e

// This file undoes a migration with real processes, of which the CLI or the fleet is Forgeyard 0.11.0.

package services

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// lastWithUndoSteps is the last release whose CLI carries an undo out by itself.
const lastWithUndoSteps = "922bbf82"

func TestUndoWorksBetweenThisReleaseAndTheOneThatTakesSteps(t *testing.T) {
	old, current := released.BinaryOf(t, lastWithUndoSteps), scenario.Binary(t)
	t.Run("old CLI", func(t *testing.T) { undoWith(t, old, current) })
	t.Run("old fleet", func(t *testing.T) { undoWith(t, current, old) })
}

func undoWith(t *testing.T, cliBinary, fleetBinary string) {
	t.Parallel()
	m := backupTeam{team: newTeam(t, fleet.Options{Nodes: 1, Hosts: 1, Secrets: true, Binary: fleetBinary}, "")}
	m.setBackup(newRESTRepository(t), "")
	m.run("secret", "import", "--env", production,
		m.write("backup.env", "RESTIC_PASSWORD=secret\nAWS_ACCESS_KEY_ID=unused\nAWS_SECRET_ACCESS_KEY=unused\n"))
	const sleeping = "run: [sleep, '600']\nhealth: {steady: 100ms}\ndrain: 1s\n"
	m.run("ship", production, "--version", "database", "--service",
		m.write("db.yaml", sleeping+"volumes: {rows: rows}"))
	m.run("env", "backup", production, "--init")

	orders := filepath.Join(m.Hosts()[0].Dir(), "environments", production, "volumes/rows/orders")
	settings := m.write("web.yaml", fmt.Sprintf(
		"{name: %s, hosts: env=production, rollout: {watch: 0s, backup_first: [%s]}}", storefront, production))
	for _, version := range []string{"sound", "harmful"} {
		service := m.write("web-service.yaml", fmt.Sprintf("%sbefore: printf %s >%s", sleeping, version, orders))
		m.run("ship", storefront, "--version", version, "--service", service, "--settings", settings)
	}

	said := m.sh("'" + cliBinary + "' env undo " + storefront + " --yes")
	require.Contains(t, said, "runs sound "+undone+"harmful")
	rows, err := os.ReadFile(orders)
	require.NoError(t, err)
	require.Equal(t, "sound", string(rows))
	require.Regexp(t, savedSnapshot, said)
	require.Contains(t, m.run("env", "undo", storefront, "--yes"), "nothing was changed")
}
