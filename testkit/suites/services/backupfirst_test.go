// This file tests the backups that a rollout takes before its migration.

package services

import (
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	// storefront names the application's environment. It uses the test's production environment as its database.
	storefront  = "shop/web"
	slowDumping = tcpWithVolumes + "backup: {dump: [true, 'copy=rows:dumps', take=20s], load: [true, 'copy=dumps:rows'], volumes: dumps}"
)

// startStorefront runs the database on the first host, and a first version of the application on the second.
func (w *world) startStorefront(backupFirst ...string) *pipeline {
	w.startDatabase(slowDumping + "\ntasks: {export: [true], broken: [false]}")
	w.withBackup()
	w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"web"}})
	w.backUpFirst(backupFirst...)
	admin := &pipeline{w: w, admin: true}
	admin.exits(0, "live", "env", "deploy", storefront, w.release(good), "--wait")
	return admin
}

func (w *world) backUpFirst(entries ...string) {
	w.set(func(s *model.Settings) {
		s.Name, s.Hosts, s.Rollout = storefront, []string{"web"}, model.Policy{Watch: new(model.Duration), BackupFirst: &entries}
	})
}

func (w *world) requestMigration() (r model.Rollout) {
	w.via.Call(http.MethodPost, "/v1/environments/"+storefront+"/deploy", model.RolloutRequest{Version: w.release("before: [true]\n" + good)}, &r)
	return r
}

func (w *world) migrationsRun() int {
	return len(slices.DeleteFunc(w.Hosts[1].Ran(), func(command string) bool { return !strings.HasPrefix(command, "before ") }))
}

func (w *world) backupsIn(state model.CommandState) int {
	return w.count(`SELECT count(*) FROM forge.commands WHERE task = '@backup' AND state = $1`, state)
}

// undoAsAdvised deletes the application's rows, as a bad migration might. It then runs the first
// `forgeyard env undo` command that the given CLI output suggests.
func (w *world) undoAsAdvised(admin *pipeline, output string) {
	w.t.Helper()
	advice := regexp.MustCompile(`discards every write to shop/production since .*:\s+forgeyard (env undo .*)`).FindStringSubmatch(output)
	require.NotNil(w.t, advice, output)
	for _, row := range rowsOn(w.Hosts[0]) {
		require.NoError(w.t, os.Remove(environmentDir(w.Hosts[0], "volumes/rows", row)))
	}
	admin.exits(0, "on the data from before", append(strings.Fields(advice[1]), "--yes")...)
}

func TestPrintedCommandUndoesAMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin, database := w.startStorefront(production), w.Hosts[0]
		require.Zero(t, w.backupsIn(model.CommandSucceeded), "a release without a migration needs no backup")

		t.Log("a backup that is running lacks the last row, so the rollout takes another; then its migration fails")
		w.via.Call(http.MethodPost, envPath+"/tasks/"+model.BackupTask+"/run", struct{}{}, nil)
		<-time.After(8 * time.Second)
		require.Equal(t, 1, w.backupsIn(model.CommandRunning))
		w.writeRow(database, "first")
		failed := admin.exits(1, "is not undone", "env", "deploy", storefront, w.release("before: [false]\n"+good), "--wait")
		require.Equal(t, 2, w.backupsIn(model.CommandSucceeded))
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.commands WHERE request ? 'extra'`))
		require.NotContains(t, failed, "earlier migration")
		w.undoAsAdvised(admin, failed)
		require.Equal(t, []string{"first"}, rowsOn(database))

		t.Log("a rollback names the backup from before the version, also after a restart")
		w.writeRow(database, "second")
		version := w.release("before: [true]\n" + good)
		admin.exits(0, "is backed up before the migration", "env", "plan", storefront, version)
		admin.exits(0, "shop/production, snapshot", "env", "deploy", storefront, version, "--wait")
		w.writeRow(database, "discarded")
		admin.exits(0, "live", "env", "restart", storefront, "--wait")
		rolledBack := admin.exits(0, "the migration of "+version+" is not undone", "env", "rollback", storefront, "--wait")
		w.undoAsAdvised(admin, rolledBack)
		require.Equal(t, []string{"first", "second"}, rowsOn(database))
	})
}

func TestMigrationDoesNotRunIfItsBackupFails(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := w.startStorefront(production)
		var reason string
		refused := func(entry, cause string) {
			t.Helper()
			w.backUpFirst(entry)
			r := w.ends(w.requestMigration(), model.Reverted)
			reason = r.Reason
			require.Contains(t, reason, cause)
			require.Empty(t, r.Backups)
			require.Zero(t, w.migrationsRun())
		}
		refused("db/typo", "no such environment")
		refused(storefront, "its file has no backup")
		refused(production+":missing", "has no task missing")
		refused(production+":broken", "its task broken has ended as failed")
		table := environmentDir(w.Hosts[0], "volumes/rows/table")
		require.NoError(t, os.WriteFile(table, make([]byte, 1<<20), 0o600))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.NoError(t, os.WriteFile(table, nil, 0o600))
		refused(production, "less than half")
		w.storePassword("a wrong password")
		refused(production, "its task @backup has ended as failed")
		w.Hosts[0].Stop()
		refused(production, "web1 has been absent")
		admin.exits(1, "none of its hosts is present", "env", "plan", storefront, w.release("before: [true]\n"+good))

		t.Log("the advised flag migrates, and is audited")
		_, advice, _ := strings.Cut(reason, ": forgeyard ")
		admin.exits(0, "live", append(strings.Fields(advice), "--wait")...)
		require.Equal(t, 1, w.migrationsRun())
		admin.exits(0, "without a backup before its migration", "audit", "list", "-o", "wide")

		t.Log("a task can stand for the backup of a managed database")
		w.Hosts[0].Reboot()
		w.servedBy(w.Hosts[0])
		w.backUpFirst(production + ":export")
		require.Equal(t, "export", w.ends(w.requestMigration(), model.Live).Receipt.Backups[0].Task)
	})
}

func TestMigrationWaitsForItsBackupThroughAFailover(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.startStorefront(production)
		// The coordinator is killed at three points: before it stores the backup phase, while the backup runs, and before it stores the backup's result.
		for i, phase := range []model.Phase{model.BackUp, "never", model.Before} {
			held := &trap{phase: phase, resume: make(chan struct{})}
			w.trap.Store(held)
			r := w.requestMigration()
			w.Await("the moment has come", func() bool { return held.reached.Load() || phase == "never" && w.backupsIn(model.CommandRunning) == 1 })
			require.Equal(t, i, w.migrationsRun())
			w.loseCoordinator("killed", r, func() { close(held.resume) })

			r = w.ends(r, model.Live)
			require.Equal(t, i+1, w.migrationsRun())
			require.Equal(t, i+1, w.backupsIn(model.CommandSucceeded))
			backup := w.commandEndsAs(model.Command{ID: r.Receipt.Backups[0].Command}, model.CommandSucceeded)
			migration := r.Phases[slices.IndexFunc(r.Phases, func(p model.PhaseStart) bool { return p.Phase == model.Before })]
			require.False(t, migration.At.Before(*backup.FinishedAt))
			w.awaitPresent(3)
		}
	})
}

func TestEnvironmentCanBackUpItsOwnVolumesBeforeAMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		backUpFirst := func(s *model.Settings) { s.Rollout.BackupFirst = &[]string{production} }
		w.set(backUpFirst)
		require.Empty(t, w.startDatabase(dumping+"\nbefore: [true]").Backups, "there is no data before the first deployment")
		withBackup := w.withBackup()
		w.set(func(s *model.Settings) { withBackup(s); backUpFirst(s) })
		require.NotEmpty(t, w.try(dumping+"\nbefore: [true]\n# second", model.Live).Backups[0].Snapshot)
	})
}

func TestPreRolloutBackupRequiresPermissionOnTheDatabase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		file := t.TempDir() + "/production.yaml"
		set := func(p *pipeline, rollout string, code int, want string, flags ...string) {
			t.Helper()
			require.NoError(t, os.WriteFile(file, []byte("name: shop/production\nhosts: web\nrollout: "+rollout), 0o600))
			p.exits(code, want, append([]string{"env", "set", file}, flags...)...)
		}
		manager := w.withToken("manager", "--permission", "env.read:shop,env.manage:shop")
		set(manager, "{backup_first: [db/production]}", 7, "env.deploy for db/production")
		set(&pipeline{w: w, admin: true}, "{backup_first: [db/production]}", 0, "")
		set(manager, "{backup_first: [db/production], watch: 1s}", 0, "")
		set(manager, "{watch: 2s}", 0, "keeping rollout.backup_first", "--keep-protections")
		w.set(func(*model.Settings) {}) // Simulate a client that does not know rollout.backup_first, and so omits it.
		require.NotNil(t, w.environment().Settings.Rollout.BackupFirst)
		set(manager, "{backup_first: none}", 0, "")
		require.Empty(t, w.environment().BackupsFirst)
	})
}

func TestUploadsAreBackedUpAfterTheDatabaseOfAMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) { checkUploadsFollowRows(t, w, production) })
}

func TestUploadsInBackupFirstWaitForTheDatabase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) { checkUploadsFollowRows(t, w, storefront, production) })
}

func checkUploadsFollowRows(t *testing.T, w *world, backupFirst ...string) {
	admin, withUploads := w.startStorefront(production), "volumes: {uploads: uploads}\n"+good
	admin.exits(0, "live", "env", "deploy", storefront, w.release(withUploads), "--wait")
	backup := &model.Backup{Repository: "rest:" + t.TempDir(), Secrets: []string{"RESTIC_PASSWORD"}}
	w.set(func(s *model.Settings) {
		s.Name, s.Hosts, s.Backup = storefront, []string{"web"}, backup
		s.Rollout = model.Policy{Watch: new(model.Duration), BackupFirst: &backupFirst}
	})
	password := map[string]string{"RESTIC_PASSWORD": "of the uploads"}
	request := stored.SetRequest{Scope: stored.Scope{Environment: storefront}, Values: password}
	w.via.Call(http.MethodPost, "/v1/secrets", request, nil)
	admin.exits(0, "saved", "env", "backup", storefront, "--init")

	admin.exits(0, "live", "env", "deploy", storefront, w.release("before: [true]\n"+withUploads), "--wait")
	admin.exits(0, "saved", "env", "backup", storefront) // It waits for one that is still running.
	require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.commands files, forge.commands rows
		WHERE (files.environment, rows.environment) = ($1, $2) AND files.state = 'succeeded'
		AND files.request ? 'extra' AND rows.request ? 'extra' AND files.started_at >= rows.finished_at`,
		storefront, production))
}

func TestUsedDatabaseIsBackedUpBeforeAMigrationByDefault(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		password := map[string]string{"REDISCLI_AUTH": "of the server", "RESTIC_PASSWORD": "of the backups"}
		request := stored.SetRequest{Scope: stored.Scope{Environment: production}, Values: password}
		w.via.Call(http.MethodPost, "/v1/secrets", request, nil)
		w.startDatabase(dumping)
		w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"web"}})
		admin := &pipeline{w: w, admin: true}
		set := func(rollout string) {
			admin.exits(0, "stored", "env", "set", w.fileWith(
				"{name: shop/web, hosts: web, listen: 8081, uses: {db: shop/production}, rollout: {"+rollout+"}}"))
		}
		set("watch: 0s")
		require.Empty(t, w.ends(w.requestMigration(), model.Live).Backups, "the database has no backup")

		backup := &model.Backup{Repository: "rest:" + t.TempDir(), Secrets: []string{"RESTIC_PASSWORD"}}
		w.set(func(s *model.Settings) { s.Backup = backup })
		w.runTask(model.BackupInitTask, model.CommandSucceeded)
		w.writeRow(w.Hosts[0], "kept")
		require.Equal(t, production, w.ends(w.requestMigration(), model.Live).Backups[0].Environment)
		w.writeRow(w.Hosts[0], "discarded")
		admin.exits(0, "on the data from before", "env", "undo", storefront, "--yes")
		require.Equal(t, []string{"kept"}, rowsOn(w.Hosts[0]))

		t.Log("none turns the backup off, and a file without it turns it on again")
		set("watch: 0s, backup_first: none")
		printed := admin.exits(0, "backup_first", "env", "settings", storefront)
		admin.exits(0, "stored", "env", "set", w.fileWith(printed))
		require.Empty(t, w.ends(w.requestMigration(), model.Live).Backups)
		set("watch: 0s")
		require.Len(t, w.ends(w.requestMigration(), model.Live).Backups, 1)

		t.Log("a stopped database is backed up too, and a Redis is not")
		admin.exits(0, "", "env", "stop", production, "--wait", "--yes")
		var application model.Environment
		w.via.Call(http.MethodGet, shopPath, nil, &application)
		require.Equal(t, []string{production}, application.BackupsFirst)
		w.try(dumping+"\nsecrets: [REDISCLI_AUTH]", model.Live)
		require.Empty(t, w.ends(w.requestMigration(), model.Live).Backups)
	})
}

func TestNoCopiedOrOlderFileEndsTheBackupOfADatabaseElsewhere(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		set := func(more string) {
			s.admin.exits(0, "stored", "env", "set", w.fileWith("{name: shop/other, hosts: web, "+more+"}"))
		}
		set("uses: {db: " + production + "}, rollout: {backup_first: [" + storefront + "]}")
		var r model.Rollout
		request := model.RolloutRequest{Version: w.release("before: [true]\nrun: [serve]")}
		w.via.Call(http.MethodPost, "/v1/environments/shop/other/deploy", request, &r)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollouts
			WHERE id = $1 AND policy->'backup_first' ? $2`, r.ID, production))

		set("uses: {db: " + production + "}, rollout: {backup_first: none}")
		set("uses: {db: " + production + "}")
		set("env: {FILE: older}")
		var e model.Environment
		w.via.Call(http.MethodGet, "/v1/environments/shop/other", nil, &e)
		require.Equal(t, []string{production}, e.BackupsFirst)
	})
}
