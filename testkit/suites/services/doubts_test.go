// This file tests what users are told in three situations: a backup is suspiciously small, a server is
// killed during a move to another host, and two databases share a host.

package services

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBackupSizeDropBlocksPruningUntilAnOperatorAcceptsIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		withBackup := w.withBackup()
		w.set(func(s *model.Settings) { withBackup(s); s.Backup.Keep.Last, s.Backup.Cron = 1, "0 0 29 2 *" })
		person, ci := w.withToken("person", "--permission", "env.read:shop,env.deploy:shop,env.exec:shop"), w.withToken("ci", "--ship", production)
		table := environmentDir(w.Hosts[0], "volumes/rows/table")
		require.NoError(t, os.WriteFile(table, make([]byte, 1<<20), 0o600))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		good, list := w.environment().Data.Backup.Last.ID, []string{"env", "backup", production, "--list"}
		ci.exits(0, "", "env", "backup", production)
		ci.exits(cli.ExitDenied, "env.exec", "env", "backup", production, "--check")

		require.NoError(t, os.Truncate(table, 10))
		for range 2 {
			require.Contains(t, w.runTask(model.BackupTask, model.CommandFailed).Reason, "less than half")
		}
		require.Contains(t, w.hears(release.TaskFailed)[release.TaskFailed].Cause, "--accept")
		require.Contains(t, w.finds("FY-SVC-052").Evidence, "less than half")
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason, "name the snapshot that you want")
		ci.exits(cli.ExitDenied, "env.exec", "env", "backup", production, "--accept")
		person.exits(0, good, list...)

		person.exits(0, "is accepted", "env", "backup", production, "--accept")
		require.NotContains(t, person.exits(0, "dump", list...), good)
		require.Empty(t, w.dataNotes())
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Live).Snapshot, "version 1.0.1")

		t.Log("--accept also works before a backup has noticed the smaller size, and only once")
		for _, accept := range []bool{true, false} {
			require.NoError(t, os.WriteFile(table, make([]byte, 1<<20), 0o600))
			w.runTask(model.BackupTask, model.CommandSucceeded)
			require.NoError(t, os.Truncate(table, 10))
			if accept {
				person.exits(0, "saved", "env", "backup", production, "--accept")
			} else {
				person.exits(1, "--accept", "env", "backup", production)
			}
		}
	})
}

func TestBackupSizeWarningSurvivesAFleetRestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		table := environmentDir(w.Hosts[0], "volumes/rows/table")
		require.NoError(t, os.WriteFile(table, make([]byte, 1<<20), 0o600))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		good, restoreFleet := w.environment().Data.Backup.Last.ID, w.backUp()
		require.NoError(t, os.Truncate(table, 10))
		w.runTask(model.BackupTask, model.CommandFailed)
		small := w.environment().Data.Backup.Last.ID

		w.Hosts[0].Stop()
		require.NoError(t, os.RemoveAll(environmentDir(w.Hosts[0])))
		w.recoverDatabase(restoreFleet)
		w.Hosts[0].Reboot()
		w.awaitPresent(len(w.Hosts))
		require.Equal(t, good, w.environment().Data.Backup.Last.ID, "the fleet must have forgotten the small snapshot")

		require.Regexp(t, small+".*less than half.*such as "+good, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason)
		for _, named := range []string{small, good} {
			require.Contains(t, w.ends(w.restore(model.RestoreRequest{Snapshot: named}), model.Live).Snapshot, named)
		}
	})
}

func TestMoveRevertsIfTheServiceDoesNotStopCleanly(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(strings.Replace(dumping, "[serve]", "[serve, ignore-sigterm]", 1))
		w.withBackup()
		w.giveLabel(w.Hosts[1])
		require.Contains(t, w.ends(w.move(w.Hosts[1]), model.Reverted).Reason, "raise drain")
		w.servedBy(w.Hosts[0])
	})
}

func TestStagingVariableCannotPointAtAProductionPort(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.set(func(s *model.Settings) { s.Listen = "private:5432" })
		w.startDatabase(dumping)
		w.set(func(s *model.Settings) { s.Name, s.Listen = "shop/staging", "private:5433" })
		w.set(func(s *model.Settings) { s.Name, s.Uses = "shop/web", map[string]string{"db": "shop/staging"} })
		version := w.release(good + "\nsecrets: [URL]")
		for _, c := range []struct {
			port  string
			state model.State
		}{{"5432", model.Reverted}, {"5433", model.Live}} {
			values := map[string]string{"URL": "postgres://shop:hidden@db:" + c.port + "/shop"}
			w.via.Call(http.MethodPost, "/v1/secrets", stored.SetRequest{Scope: stored.Scope{Environment: "shop/web"}, Values: values}, nil)
			var plan model.Plan
			var r model.Rollout
			w.via.Call(http.MethodGet, "/v1/environments/shop/web/plan?version="+version, nil, &plan)
			w.via.Call(http.MethodPost, "/v1/environments/shop/web/deploy", model.RolloutRequest{Version: version}, &r)
			require.Contains(t, fmt.Sprint(plan.Notes), "db:5432 leads to shop/production")
			for _, said := range []string{fmt.Sprint(plan.Problems), w.ends(r, c.state).Reason} {
				require.Equal(t, c.state == model.Reverted, strings.Contains(said, "URL names the wrong port"), said)
				require.NotContains(t, said, "hidden")
			}
		}

		t.Log("the right port ends the warnings, and a wrong variable or a new name brings them back")
		warnings := func(uses, env map[string]string) string {
			w.set(func(s *model.Settings) { s.Name, s.Uses, s.Env = "shop/web", uses, env })
			var status model.Environment
			var plan model.Plan
			w.via.Call(http.MethodGet, "/v1/environments/shop/web", nil, &status)
			w.via.Call(http.MethodGet, "/v1/environments/shop/web/plan?version="+version, nil, &plan)
			return fmt.Sprint(status.Data, plan.Notes)
		}
		staging := map[string]string{"db": "shop/staging"}
		require.NotContains(t, warnings(staging, map[string]string{"REPORTS": "db:5433"}), "check the port")
		require.Equal(t, 2, strings.Count(warnings(staging, map[string]string{"REPORTS": "db:5432"}), "check the port: db:5432"))
		require.Equal(t, 2, strings.Count(warnings(map[string]string{"db": "shop/staging", "old": "shop/staging"}, nil), "check the port"))
	})
}

func TestQueueWhoseSizeVariesIsBackedUpAndRestoredAfterItHasShrunk(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		queue := environmentDir(w.Hosts[0], "volumes/rows/queue")
		workOff := func(outcome model.CommandState) {
			require.NoError(t, os.WriteFile(queue, make([]byte, 2<<20), 0o600))
			w.runTask(model.BackupTask, model.CommandSucceeded)
			require.NoError(t, os.Truncate(queue, 10))
			w.runTask(model.BackupTask, outcome)
		}
		workOff(model.CommandFailed)
		w.try(strings.Replace(dumping, "volumes: dumps", "volumes: dumps, size_varies: true", 1), model.Live)
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Empty(t, w.dataNotes(), "the earlier doubt has ended")
		workOff(model.CommandSucceeded)
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
	})
}
