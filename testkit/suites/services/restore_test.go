// This file tests backups, restores and moves on simulated hosts, with a fault in each of their steps.

package services

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBackupRestoresALostHostsDataOnAnotherHost(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, spare, application := w.Hosts[0], w.Hosts[1], w.Hosts[2]
		w.set(func(s *model.Settings) { s.Listen = "private:5432" })
		w.startDatabase(dumping)
		w.withBackup()
		w.label(application.Name, model.LabelRequest{Add: []string{"role=web"}})
		w.via.Call(http.MethodPost, "/v1/environments", model.Settings{Name: "shop/web", Hosts: []string{"role=web"}, Uses: map[string]string{"db": production}}, nil)
		w.via.Call(http.MethodPost, "/v1/environments/shop/web/deploy", model.RolloutRequest{Version: w.release("run: [serve]")}, nil)
		knows := func(address string) {
			w.Await("the application has "+address, func() bool {
				return slices.Equal(slices.Concat(application.Variables("shop/web", "DB_HOST"), application.Variables("shop/web", "DB_PORT")), []string{address, "5432"})
			})
		}
		knows("10.1.0.1")
		w.writeRow(old, "backed-up")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Equal(t, []string{""}, old.Variables(production, "RESTIC_PASSWORD"))
		require.True(t, w.environment().Data.Backup.Last.Dump)
		w.writeRow(old, "too-late")

		old.Stop()
		w.awaitPresent(2)
		require.Contains(t, w.refusal(envPath+"/restore", model.RestoreRequest{}), "forgeyard env restore shop/production --to HOST")
		w.via.Call(http.MethodPost, "/v1/hosts/web1/remove", struct{}{}, nil)
		require.Contains(t, w.refusal(envPath+"/restore", model.RestoreRequest{To: spare.Name}), "forgeyard host label web2")
		require.Contains(t, w.giveLabel(spare).Notes[0], "use the last backup: forgeyard env restore shop/production --to web2")
		require.Contains(t, w.refusal(envPath+"/move", model.MoveRequest{To: spare.Name}), "use the last backup")
		t.Log("the removal has declared that the old home is gone")
		restored := w.ends(w.restore(model.RestoreRequest{To: spare.Name}), model.Live)
		require.Contains(t, restored.Receipt.Snapshot, w.environment().Data.Backup.Last.ID)
		w.servedBy(spare)
		require.Equal(t, []string{"backed-up"}, rowsOn(spare))
		knows("10.1.0.2")

		t.Log("the old host boots without a network, serves, and stops once it connects")
		w.Net.Isolate(old.Address())
		old.Reboot()
		w.Await("it starts what it last ran", func() bool { return old.Serves(production) })
		w.Heal()
		w.servedBy(spare)
		require.Equal(t, []string{"backed-up", "too-late"}, rowsOn(old))
		old.Reboot()
		<-time.After(10 * time.Second)
		require.False(t, old.Serves(production))
	})
}

// The fleet's database is backed up while a host is in the middle of some work. The host finishes that work,
// and is then lost. Recovery must succeed although the restored database lists the work as unfinished.
func TestRestoreWorksAfterLosingBothAHostAndTheFleetDatabase(t *testing.T) {
	sample.Long(t)
	slowDump := strings.Replace(dumping, "dump: [true,", "dump: [true, take=20s,", 1)
	for name, backUpFleet := range map[string]func(*world) (restore func()){
		"saved during a backup": func(w *world) func() {
			var backup model.Command
			w.via.Call(http.MethodPost, envPath+"/tasks/"+model.BackupTask+"/run", struct{}{}, &backup)
			w.Await("the backup runs", func() bool { return w.count(`SELECT count(*) FROM forge.commands WHERE state = 'running'`) == 1 })
			defer w.commandEndsAs(backup, model.CommandSucceeded)
			return w.backUp()
		},
		"saved during a deployment": func(w *world) func() {
			deployment, resume := w.holdAt(model.Canary, w.release(slowDump))
			restore := w.backUp()
			resume()
			w.ends(deployment, model.Live)
			return restore
		},
	} {
		for target, where := range []string{"the same name", "another name"} {
			t.Run(name+", restored under "+where, func(t *testing.T) {
				inWorld(t, 1, func(t *testing.T, w *world) {
					old, home := w.Hosts[0], w.Hosts[target]
					w.startDatabase(slowDump)
					w.withBackup()
					w.runTask(model.BackupTask, model.CommandSucceeded)
					restoreFleet := backUpFleet(w)
					w.writeRow(old, "newer")
					w.runTask(model.BackupTask, model.CommandSucceeded)

					old.Stop()
					require.NoError(t, os.RemoveAll(environmentDir(old)))
					w.recoverDatabase(restoreFleet)
					if home == old {
						home.Reboot()
					} else {
						w.awaitPresent(2)
						w.via.Call(http.MethodPost, "/v1/hosts/"+old.Name+"/remove", struct{}{}, nil)
						w.giveLabel(home)
					}
					<-time.After(5 * time.Second)
					require.Empty(t, w.servers())
					require.Contains(t, w.refusal(envPath+"/tasks/"+model.BackupTask+"/run", struct{}{}), "forgeyard env restore")
					w.ends(w.restore(model.RestoreRequest{To: home.Name, OldHomeIsOff: true}), model.Live)
					w.servedBy(home)
					require.Equal(t, []string{"newer"}, rowsOn(home))
					w.Await("no backup is open", func() bool { return w.count(`SELECT count(*) FROM forge.commands WHERE finished_at IS NULL`) == 0 })
					w.runTask(model.BackupTask, model.CommandSucceeded)
				})
			})
		}
	}
}

func TestFirstRestoreNeedsAVersionOnlyIfTheBackupIsFromAnotherProject(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"drill"}})
		for _, name := range []string{"shop/drill", "other/drill"} {
			w.via.Call(http.MethodPost, "/v1/environments", model.Settings{Name: name, Hosts: []string{"drill"}, Listen: "private:5433"}, nil)
		}
		request := model.RestoreRequest{From: production}
		require.Contains(t, w.refusal("/v1/environments/other/drill/restore", request), "add --version", "another project has other releases")
		w.via.Call(http.MethodPost, "/v1/environments/shop/drill/restore", request, nil)
		w.Await("the copy serves", func() bool { return w.Hosts[1].Serves("shop/drill") })
	})
}

func TestBackupNamesTheLostKeyOfItsSecrets(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		key, err := os.ReadFile(w.SecretKeyFile())
		require.NoError(t, err)
		operator := &pipeline{w: w, admin: true}

		w.writeSecretKey()
		operator.exits(1, "FY-SECRET-002", "env", "backup", production)
		require.Equal(t, model.StateAlarm, w.environment().Summarize())

		require.NoError(t, os.WriteFile(w.SecretKeyFile(), key, 0o600))
		operator.exits(0, "saved", "env", "backup", production)
	})
}

func TestFailedBackupsAndRestoresChangeNothing(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		home := w.Hosts[0]
		w.startDatabase(tcpWithVolumes)
		w.withBackup()
		require.Contains(t, w.runTask(model.BackupTask, model.CommandFailed).Reason, "does not give a consistent backup")
		require.Contains(t, w.finds("FY-SVC-052").Evidence, "backup: {stop: true}")
		writer := w.startClient()
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason, "no complete snapshot")

		w.try(tcpWithVolumes+"backup: {dump: [false], load: [true], volumes: dumps}", model.Live)
		require.Contains(t, w.runTask(model.BackupTask, model.CommandFailed).Reason, "nothing was uploaded")
		require.Nil(t, w.environment().Data.Backup.Last)
		require.Equal(t, model.StateAlarm, w.environment().Summarize())

		t.Log("a service that is stopped for the copy starts again, and is not stopped if the repository does not open")
		w.try(tcpWithVolumes+"backup: {stop: true}\ntasks: {slow: [true, take=5s]}", model.Live)
		var slow model.Command
		w.via.Call(http.MethodPost, envPath+"/tasks/slow/run", struct{}{}, &slow)
		stopping := w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Contains(t, stopping.Log, "the service was stopped")
		require.NotContains(t, w.environment().Alarms(), "backup")
		require.False(t, stopping.FinishedAt.Before(*w.commandEndsAs(slow, model.CommandSucceeded).FinishedAt), "the copy waits for a task")
		writer.requireNoneLost(w, home)
		w.storePassword("a wrong password")
		failed := w.runTask(model.BackupTask, model.CommandFailed)
		require.Contains(t, failed.Reason, "does not open")
		require.NotContains(t, failed.Log, "the service was stopped")
		require.NotZero(t, w.count(`SELECT count(*) FROM forge.conditions WHERE subject = 'task/shop/production/@backup' AND trouble <> ''`))
		w.storePassword("the right password")

		t.Log("after a load that fails, the old volumes serve again")
		w.try(tcpWithVolumes+"backup: {dump: [true, 'copy=rows:dumps'], load: [false, take=2s], volumes: dumps}", model.Live)
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason, "is not a dump")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason, "load: exit status 1")
		writer.requireNoneLost(w, home)
		require.Empty(t, w.environment().Data.SetAside)

		t.Log("an older snapshot of files replaces the volumes, and those are set aside")
		var list model.SnapshotList
		w.via.Call(http.MethodGet, envPath+"/snapshots", nil, &list)
		require.Len(t, list.Snapshots, 2)
		writer.stop()
		r := w.ends(w.restore(model.RestoreRequest{Snapshot: list.Snapshots[1].ID}), model.Live)
		w.servedBy(home)
		all := writer.acknowledged(w)
		require.Equal(t, all[:len(rowsOn(home))], rowsOn(home))
		require.Less(t, len(rowsOn(home)), len(all))
		w.Await("the status names the old volumes", func() bool { return len(w.environment().Data.SetAside) == 1 })
		aside, err := os.ReadDir(filepath.Join(environmentDir(home, "set-aside", r.ID), "volumes/rows"))
		require.NoError(t, err)
		require.Len(t, aside, len(all))
	})
}

// fault is a failure that a test injects into a restore or a move between two hosts.
type fault struct {
	name   string
	strike func(w *world, from, to *hosttest.Host)
}

func cutOff(w *world, h *hosttest.Host) {
	w.Net.Isolate(h.Address())
	h.Reboot()
	<-time.After(45 * time.Second) // Wait until the disconnected host gives up the rollout, which takes record.TokenTTL.
	w.Heal()
}

var restoreFaults = []fault{
	{"the new home reboots", func(_ *world, _, to *hosttest.Host) { to.Reboot() }},
	{"the coordinator is killed", func(w *world, _, _ *hosttest.Host) {
		_, epoch := w.ActiveAbove(role, 0, w.Nodes...)
		w.Nodes[0].Stop()
		require.NoError(w.t, w.Nodes[0].Start(daemon.Start{}))
		w.ActiveAbove(role, epoch, w.Nodes...)
	}},
	{"the old home reboots", func(_ *world, from, _ *hosttest.Host) { from.Reboot() }},
	{"the old home reboots without a network", func(w *world, from, _ *hosttest.Host) { cutOff(w, from) }},
	{"the new home reboots without a network", func(w *world, _, to *hosttest.Host) { cutOff(w, to) }},
}

// strikeIn starts a rollout by calling request, and injects fault f when the rollout reaches the given phase. For a long
// phase, the fault comes one second after the phase begins. Otherwise it comes just before the coordinator stores the phase.
func (w *world) strikeIn(phase model.Phase, f fault, from, to *hosttest.Host, request func() model.Rollout) (ended model.Rollout) {
	t := &trap{phase: phase, resume: make(chan struct{})}
	w.trap.Store(t)
	r := request()
	w.Await(fmt.Sprintf("the coordinator reaches %q", phase), t.reached.Load)
	close(t.resume)
	if slices.Contains([]model.Phase{model.Stage, model.Copy, model.Handover, model.Fetch, model.Apply}, phase) {
		<-time.After(time.Second)
	} else {
		<-time.After(time.Microsecond)
	}
	f.strike(w, from, to)
	require.True(w.t, within(5*time.Minute, func() bool {
		_, err := w.via.Ask(w.t.Context(), http.MethodGet, "/v1/rollouts/"+r.ID, nil, nil, &ended)
		return err == nil && ended.State.Final()
	}), "the rollout ends")
	w.t.Logf("%s in %q: %s %s", f.name, phase, ended.State, ended.Reason)
	w.awaitPresent(3)
	return ended
}

var restorePhases = []model.Phase{model.Stage, model.Copy, model.Handover, model.Fetch, model.Apply, model.Commit, receipt}

func TestMoveLosesNoWriteWhateverFails(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for _, f := range sample.Of(restoreFaults...) {
		t.Run(f.name, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				from, to := w.Hosts[0], w.Hosts[1]
				w.startDatabase(dumping)
				w.withBackup()
				w.giveLabel(to)
				writer, moved := w.startClient(), 0
				for _, phase := range restorePhases {
					if w.strikeIn(phase, f, from, to, func() model.Rollout { return w.move(to) }).State == model.Live {
						from, to, moved = to, from, moved+1
					}
					w.servedBy(from)
					writer.requireNoneLost(w, from)
				}
				require.NotZero(t, moved, "a fault after the receipt undoes nothing")
			})
		})
	}
}

func TestRestoreIsAtomicUnderFaults(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for _, sameHost := range []bool{true, false} {
		for _, f := range sample.Of(restoreFaults...) {
			t.Run(fmt.Sprintf("%s, same host %t", f.name, sameHost), func(t *testing.T) {
				inWorld(t, 1, func(t *testing.T, w *world) {
					from, to := w.Hosts[0], w.Hosts[1]
					w.startDatabase(dumping)
					w.withBackup()
					w.writeRow(from, "backed-up")
					w.runTask(model.BackupTask, model.CommandSucceeded)
					if w.giveLabel(to); sameHost {
						to = from
					}
					for _, phase := range restorePhases {
						if phase == model.Copy || phase == model.Handover && sameHost {
							continue
						}
						w.writeRow(from, "before-the-restore")
						old, writer := rowsOn(from), w.startClient()
						r := w.strikeIn(phase, f, from, to, func() model.Rollout { return w.restore(model.RestoreRequest{To: to.Name}) })
						if r.State == model.Live {
							from, to = to, from
						}
						w.servedBy(from)
						writer.stop()
						if written := writer.acknowledged(w); r.State == model.Live {
							require.Contains(t, rowsOn(from), "backed-up")
							require.Subset(t, append(written, "backed-up"), rowsOn(from))
						} else {
							require.ElementsMatch(t, append(old, written...), rowsOn(from))
						}
					}
				})
			})
		}
	}
}

func TestRestoredApplicationWaitsForItsDatabaseRestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(strings.Replace(dumping, "take=2s", "take=20s", 1))
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"user"}})
		user := model.Settings{Name: "shop/user", Hosts: []string{"user"}, Listen: "private:5433", Uses: map[string]string{"db": production}}
		w.via.Call(http.MethodPost, "/v1/environments", user, nil)

		database := w.restore(model.RestoreRequest{})
		var application model.Rollout
		w.via.Call(http.MethodPost, "/v1/environments/shop/user/restore", model.RestoreRequest{From: production}, &application)
		w.Await("both restores end", func() bool {
			w.via.Call(http.MethodGet, "/v1/rollouts/"+database.ID, nil, &database)
			w.via.Call(http.MethodGet, "/v1/rollouts/"+application.ID, nil, &application)
			return database.State.Final() && application.State.Final()
		})
		require.Equal(t, []model.State{model.Live, model.Live}, []model.State{database.State, application.State}, application.Reason)
		began := map[model.Phase]time.Time{}
		for _, p := range application.Phases {
			began[p.Phase] = p.At
		}
		require.True(t, began[model.Fetch].Before(*database.FinishedAt), "the download does not wait")
		require.False(t, began[model.Apply].Before(*database.FinishedAt))
	})
}
