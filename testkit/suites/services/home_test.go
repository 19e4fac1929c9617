// This file tests the choice of the one host that holds a database's data (its home). It covers labels, restores of the fleet's own database, lost disks, and
// commands in a stopped environment.

package services

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDatabaseStartsOnOneOfSeveralHostsAndSeparateCopiesKeepRunning(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first, second := w.Hosts[0], w.Hosts[1]
		require.Len(t, w.try(tcpWithVolumes, model.Live).Receipt.Hosts, 1)
		w.servedBy(first)
		require.Equal(t, first.Name, w.environment().Data.Home)

		t.Log("separate copies are an alarm, and none is stopped until a person chooses")
		w.set(func(s *model.Settings) { s.Home = new(false) })
		w.Await("all serve", func() bool { return len(w.servers()) == len(w.Hosts) })
		w.try(tcpWithVolumes, model.Live)
		w.set(func(s *model.Settings) { s.Home = nil })
		require.Regexp(t, "web1, web2, web3 .* forgeyard env home shop/production", w.finds("FY-SVC-050").Evidence)
		require.Len(t, w.try(tcpWithVolumes, model.Live).Receipt.Hosts, len(w.Hosts))
		w.chooseHome(second)
		w.servedBy(second)
		require.DirExists(t, environmentDir(first, "volumes"))
	})
}

func TestFirstVolumeWithABackupGetsAHomeOnSeveralHosts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const image = "image: 127.0.0.1:5000/blog:1\nrun: [serve]\n"
		require.Len(t, w.try(image, model.Live).Receipt.Hosts, len(w.Hosts))
		w.writeSecretKey()
		w.storePassword("the right password")
		w.set(func(s *model.Settings) {
			s.Backup = &model.Backup{
				Repository: "rest:" + t.TempDir(), Cron: "0 * * * *", Secrets: []string{"RESTIC_PASSWORD"},
			}
		})
		require.Len(t, w.servers(), len(w.Hosts))
		w.try(image+"volumes: {uploads: /uploads}", model.Live)
		w.servedBy(w.Hosts[0])
		require.Equal(t, w.Hosts[0].Name, w.environment().Data.Home)
		require.Zero(t, w.finding("FY-SVC-050"))
	})
}

func TestChangingHostLabelsDoesNotMoveADatabase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first, second := w.Hosts[0], w.Hosts[1]
		w.startDatabase(tcpWithVolumes)
		writer := w.startClient()
		require.Equal(t, first.Name, w.environment().Data.Home)
		require.Contains(t, w.dataNotes(), "have no backup")

		t.Log("a second host waits, also through a deployment and a rollback")
		require.Contains(t, strings.Join(w.giveLabel(second).Notes, ""), "forgeyard env home shop/production web2")
		require.Len(t, w.try(tcpWithVolumes, model.Live).Receipt.Hosts, 1)
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		require.Contains(t, w.dataNotes(), "web2 waits")
		writer.requireNoneLost(w, first)

		t.Log("without its labels the home stops, and no other host starts")
		require.Contains(t, strings.Join(w.takeLabel(first).Notes, ""), "its volumes stay there")
		require.Contains(t, w.finds("FY-SVC-050").Evidence, "web1 holds the data")
		require.Contains(t, w.try(tcpWithVolumes, model.Refused).Reason, "web1 holds the data")
		require.Empty(t, w.servers())
		w.giveLabel(first)
		writer.requireNoneLost(w, first)

		t.Log("a person chooses the other host, and the old one keeps its volumes")
		w.chooseHome(second)
		w.servedBy(second)
		require.NotEmpty(t, writer.acknowledged(w))
		w.Await("the status names the old volumes", func() bool { return len(w.environment().Data.SetAside) == 1 })
		require.Equal(t, environmentDir(first, "volumes"), w.environment().Data.SetAside[0].Path)
		writer.stop()
		require.NoError(t, os.RemoveAll(environmentDir(first, "volumes")))
		require.True(t, within(2*time.Minute, func() bool { <-time.After(10 * time.Second); return len(w.environment().Data.SetAside) == 0 }))

		t.Log("with home: false every host runs the service")
		w.set(func(s *model.Settings) { s.Home = new(false) })
		w.Await("both serve", func() bool { return len(w.servers()) == 2 })
	})
}

func TestFleetDatabaseRestoreStartsNoServiceOnStaleVolumes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first, second := w.Hosts[0], w.Hosts[1]
		w.startDatabase(tcpWithVolumes)
		restore := w.backUp()
		w.takeLabel(first)
		w.Await("the first host has left", func() bool { _, err := os.Stat(environmentDir(first, "state.json")); return err != nil })
		w.giveLabel(second)
		w.chooseHome(second)
		w.servedBy(second)
		writer := w.startClient()

		t.Log("the new home is cut off, so only the old one's record can tell the truth")
		w.Net.Isolate(second.Address())
		w.giveLabel(first)
		w.recoverDatabase(restore)
		w.Await("the record wins", func() bool { return w.environment().Data.Home == second.Name })
		w.Heal()
		w.servedBy(second)
		writer.requireNoneLost(w, second)
	})
}

func TestServiceDoesNotStartOnEmptyVolumesAfterDiskLoss(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		home := w.Hosts[0]
		w.startDatabase(dumping)
		w.withBackup()
		w.writeRow(home, "kept")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		home.Stop()
		require.NoError(t, os.RemoveAll(environmentDir(home)))
		home.Reboot()
		w.Await("the status says why", func() bool { return strings.Contains(w.environment().Hosts[0].Problem, "no longer has the data") })
		require.Contains(t, w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Reverted).Reason, "forgeyard env restore")
		require.Empty(t, w.servers())
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
		w.servedBy(home)
		require.Equal(t, []string{"kept"}, rowsOn(home))

		t.Log("the disk of the volumes is not mounted for two boots, and then is again")
		volumes, unmounted := environmentDir(home, "volumes"), filepath.Join(filepath.Dir(environmentDir(home)), ".unmounted")
		home.Stop()
		require.NoError(t, os.Rename(volumes, unmounted))
		for range 2 {
			home.Reboot()
			<-time.After(20 * time.Second)
			require.Contains(t, w.environment().Hosts[0].Problem, "no longer has the data")
			require.Empty(t, w.servers())
		}
		home.Stop()
		require.NoError(t, os.Rename(unmounted, volumes))
		home.Reboot()
		w.servedBy(home)
	})
}

func TestDatabaseRestoreDoesNotReactivateAFormerHomeHost(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		from, to := w.Hosts[0], w.Hosts[1]
		w.startDatabase(dumping)
		w.withBackup()
		w.giveLabel(to)
		restore := w.backUp()
		reached := &trap{phase: model.Fetch, resume: make(chan struct{})}
		w.trap.Store(reached)
		move := w.move(to)
		w.Await("the old home has handed over", reached.reached.Load)
		w.Net.Isolate(from.Address())
		close(reached.resume)
		w.ends(move, model.Live)
		w.servedBy(to)

		to.Stop()
		w.recoverDatabase(restore)
		w.Heal()
		w.Await("the status says why", func() bool { return strings.Contains(w.environment().Hosts[0].Problem, "has lost how that ended") })
		require.False(t, from.Serves(production))
		to.Reboot()
		w.Await("the record wins", func() bool { return w.environment().Data.Home == to.Name && to.Serves(production) })
		<-time.After(10 * time.Second)
		require.Equal(t, []*hosttest.Host{to}, w.servers())
	})
}

func TestCommandsCanUseVolumesWithoutAHomeHost(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		oldest, newer := w.Hosts[1], w.Hosts[0]
		w.takeLabel(newer)
		w.takeLabel(w.Hosts[2])
		w.writeSecretKey()
		w.store("sesame")
		version := w.try(withSecret+"\nvolumes: {rows: rows}\ntasks: {tidy: [true]}", model.Live).Version
		require.NoError(t, os.Chtimes(environmentDir(oldest, "volumes"), time.Time{}, time.Now()))
		require.Contains(t, strings.Join(w.giveLabel(newer).Notes, ""), "on volumes of its own (rows)")
		w.serve(version, newer)
		w.Await("the status warns", func() bool { return strings.Contains(w.environment().Hosts[0].Warning, "new volumes") })
		exec := func() {
			var c model.Command
			w.via.Call(http.MethodPost, envPath+"/exec", model.ExecRequest{Run: []string{"true", "print=PASSWORD"}}, &c)
			require.Contains(t, c.HostNote, "running on web2")
			c = w.commandEndsAs(c, model.CommandSucceeded)
			require.Equal(t, []string{oldest.Name, version}, []string{c.Host, c.Version})
			require.Contains(t, c.Log, "PASSWORD=***")
		}
		exec()

		t.Log("commands and tasks also run while the environment is stopped, and leave no secret behind")
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.Await("the hosts have stopped", func() bool {
			hosts := w.environment().Hosts
			return hosts[0].Current && hosts[1].Current && len(secretFiles(oldest)) == 0
		})
		exec()
		w.runTask("tidy", model.CommandSucceeded)
		w.Await("the secrets are deleted", func() bool { return len(secretFiles(oldest))+len(secretFiles(newer)) == 0 })
		require.Empty(t, w.servers())
	})
}
