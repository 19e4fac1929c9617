// This file tests forgeyard migrate against one daemon.

package migration_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/migration"
)

func TestMigrateCommandsShowAndApplyPendingSteps(t *testing.T) {
	db, dir := newDatabase(t), t.TempDir()
	file := filepath.Join(dir, "forgeyard.ron")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `(data_dir: %q, postgres: (owner: %q, app: %q))`, filepath.Join(dir, "data"), db.Owner, db.App), 0o600))
	loaded, err := config.Load(config.Options{File: file})
	require.NoError(t, err)
	api, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	d := daemon.New(loaded.Config, daemon.Start{}, daemon.Outside{
		API: api, Logger: slog.New(slog.DiscardHandler), Now: time.Now, Exit: func(_ int, reason string) { t.Error(reason) },
		MigrationSteps: []migration.Step{backfill, contract},
	})
	defer func() { require.NoError(t, d.Stop(context.Background())) }()
	require.NoError(t, d.Start(t.Context()))
	try := func(line string) (int, string) {
		var out bytes.Buffer
		code := cli.Run(t.Context(), cli.IO{In: strings.NewReader(""), Out: &out, Err: &out}, cli.Deps{}, strings.Fields(line+" --endpoint http://"+api.Addr().String()))
		return code, out.String()
	}
	expect := func(line string, exit int, text string) {
		t.Helper()
		code, out := try(line)
		t.Logf("forgeyard %s\n%s", line, out)
		require.Equal(t, exit, code)
		require.Contains(t, strings.Join(strings.Fields(out), " "), text)
	}
	require.Eventually(t, func() bool {
		_, out := try("migrate plan")
		return strings.Contains(out, "(contract, ready)")
	}, time.Minute, 50*time.Millisecond, "the backfill runs by itself, and the contract does not")
	expect("migrate plan", cli.ExitOK, contract.SQL)
	expect("migrate status", cli.ExitOK, "widgets.copy backfill done 400 40")
	expect("migrate up", cli.ExitRefused, "--yes")

	owner, err := pgx.Connect(t.Context(), db.Owner)
	require.NoError(t, err)
	defer owner.Close(context.Background())
	_, err = owner.Exec(t.Context(), `CREATE VIEW forge.report AS SELECT old FROM forge.widgets`)
	require.NoError(t, err)
	expect("migrate up --yes", cli.ExitFailed, "other objects depend on it")
	_, out := try("cluster doctor")
	require.Contains(t, out, migration.CodeFailing)

	_, err = owner.Exec(t.Context(), `DROP VIEW forge.report`)
	require.NoError(t, err)
	expect("migrate up --yes", cli.ExitOK, "widgets.drop-old contract done")
	expect("migrate up", cli.ExitOK, "nothing to do")
	expect("cluster versions", cli.ExitOK, "agent N-1 daemon N supported")
}
