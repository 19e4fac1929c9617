// This file tests forgeyard env undo, and what other commands say when code and data do not fit.

package services

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const undone = "on the data from before the migration of "

var savedSnapshot = regexp.MustCompile(`is in its snapshot (\w+)`)

func TestUndoTakesBackAMigrationWithItsData(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		s.admin.exits(0, "live", "env", "var", "set", storefront, "MODE=new", "--wait-for-watch")
		s.admin.exits(cli.ExitRefused, "discards every write to "+production, "env", "undo", storefront)
		s.admin.exits(0, "but not env undo, which also needs --permission env.exec:"+production,
			"token", "create", "told", "--ship", storefront)
		w.withToken("ci", "--ship", storefront).exits(cli.ExitDenied, "env.exec:"+production, undo()...)
		before := rowsOn(s.database)

		out := s.admin.exits(0, undone+bad, undo()...)
		s.requireBackAt("sound1", bad)
		s.leave()
		require.Equal(t, []int{http.StatusOK, http.StatusServiceUnavailable}, slices.Sorted(maps.Keys(s.statuses)))
		require.Equal(t, []string{"new"}, s.web.Variables(storefront, "MODE"))

		t.Log("nothing brings the version back unasked, and a repeat discards nothing")
		s.admin.exits(0, "nothing was changed", undo()...)
		s.admin.exits(1, "FY-REL-017", s.job("edited", serviceFile(harmful, bad)+"timeout: 1h")...)
		s.admin.exits(1, "was undone", "env", "rollback", storefront)
		require.Equal(t, []string{"sound1", bad}, s.migrations())

		t.Log("the undo can be taken back")
		s.admin.exits(0, "env rollback "+storefront+" --to "+bad, "env", "restore", production, savedSnapshot.FindStringSubmatch(out)[1], "--yes")
		require.Subset(t, rowsOn(s.database), before)
	})
}

func TestUndoneImageDoesNotReturnUnderTheTagOfTheLiveOne(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		job := func(version string) []string {
			return s.job(version, strings.Replace(serviceFile(sound, "main"), "127.0.0.1:5000/shop:main", movingTag, 1)+"# "+version)
		}
		for _, version := range []string{"monday", "tuesday"} {
			w.moveTag(version)
			s.admin.exits(0, passed, job(version)...)
		}
		s.admin.exits(0, undone+"tuesday", undo()...)
		s.admin.exits(1, "taken back as version tuesday", job("edited")...)
		w.moveTag("wednesday")
		s.admin.exits(0, passed, job("wednesday")...)
		require.Equal(t, []string{"sound1", "monday", "tuesday", "wednesday"}, s.migrations())
	})
}

func TestUndoneVersionDoesNotReturnByARollbackOfItsChannel(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		const channel = "/v1/channels/shop/stable"
		w.via.Call(http.MethodPost, channel, release.ChannelRequest{}, nil)
		settings := s.status().Settings
		settings.Follow = "shop/stable"
		w.via.Call(http.MethodPost, "/v1/environments", settings, nil)
		promote := func(kind versionKind) string {
			version, job := s.version(kind)
			s.admin.exits(0, version, append(job, "--no-deploy")...)
			w.via.Call(http.MethodPost, channel+"/promote", release.PromoteRequest{Version: version}, nil)
			w.Await(version+" is live", func() bool { return s.status().Live.Version == version })
			<-time.After(10 * time.Second)
			return version
		}
		bad := promote(harmful)
		s.admin.exits(0, undone+bad, undo()...)
		fix := promote(sound)
		require.Contains(t, w.refusal(channel+"/rollback", struct{}{}), "only those that have failed")

		t.Log("the channel was rolled back while the environment did not follow it")
		other := settings
		other.Follow = "shop/other"
		w.via.Call(http.MethodPost, "/v1/environments", other, nil)
		s.admin.exits(0, "Published", "release", "rollback", "shop/stable", "--wait")
		w.via.Call(http.MethodPost, "/v1/environments", settings, nil)
		w.Await("the rollback is handled", func() bool {
			e := s.status()
			return e.Live.Version != fix || e.Latest != nil && e.Latest.Version == bad && e.Latest.State.Final()
		})
		require.Equal(t, fix, s.status().Live.Version)
		require.Contains(t, s.status().Latest.Reason, "was undone")
	})
}

func TestUndoFindsTheMigrationOfAFailedRollout(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		working, _ := s.ship(sound)
		for _, kind := range []versionKind{breaksOff, notStarting, failsWatch} {
			bad, out := s.ship(kind)
			require.Contains(t, out, "forgeyard env undo "+storefront)
			last := s.status().Live.ID
			advice := advisedCommands(s.admin.exits(1, model.ErrTakenBack.Code, "env", "rollback", storefront, "--yes"))
			require.Equal(t, last, s.status().Live.ID, "the working version stays")
			s.admin.exits(0, undone+bad, append(advice[len(advice)-1], "--yes")...)
			s.requireBackAt(working, bad)
			s.admin.exits(1, "env deploy "+storefront+" "+bad, append(s.job(bad, serviceFile(kind, bad)), "--image", "127.0.0.1:5000/shop:"+bad)...)
		}

		t.Log("the printed undo still takes back the harm after a fix and a scheduled backup")
		bad, out := s.ship(breaksOff)
		printed := advisedCommands(out)
		s.ship(sound)
		s.backUpDatabase()
		s.admin.exits(0, "keeps the earlier migration of "+bad, undo("--dry-run")...)
		s.admin.exits(0, undone+bad, append(printed[len(printed)-1], "--yes")...)
		s.requireBackAt(working, bad)
	})
}

func TestRollbackLeavesTheWorkingVersionOnlyIfAnotherIsNamed(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		working, _ := s.ship(sound)
		bad, _ := s.ship(harmful)
		s.admin.exits(0, "live", "env", "rollback", storefront, "--wait")
		advice := advisedCommands(s.admin.exits(1, model.ErrTakenBack.Code, "env", "rollback", storefront))
		require.Equal(t, working, s.status().Live.Version)
		s.admin.exits(0, undone+bad, append(advice[len(advice)-1], "--yes")...)
		s.admin.exits(0, "live", "env", "rollback", storefront, "--to", "sound1", "--wait")
	})
}

func TestFailedUndoLeadsBackToAWorkingSite(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		require.NoError(t, os.WriteFile(s.row("table"), make([]byte, 2<<20), 0o600))
		s.ship(harmful)
		require.NoError(t, os.Remove(s.row("table")))

		t.Log("a snapshot that cannot be read is found before the site closes")
		repository := strings.TrimPrefix(w.environment().Settings.Backup.Repository, "rest:")
		snapshot := filepath.Join(repository, production, s.status().Live.Backups[0].Snapshot)
		require.NoError(t, os.Rename(snapshot, snapshot+".away"))
		s.admin.exits(1, "nothing was changed", undo()...)
		require.Empty(t, s.status().Undoing)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = 'maintenance.began'`))
		require.NoError(t, os.Rename(snapshot+".away", snapshot))

		t.Log("the backup of the shrunken data is no obstacle, and a person's maintenance stays on")
		s.admin.exits(0, storefront, "env", "maintenance", "on", storefront)
		require.Regexp(t, savedSnapshot, s.admin.exits(0, "env maintenance off", undo()...))
		require.FileExists(t, s.row("table"))
		require.NotNil(t, s.status().Maintenance)
		_, out := s.ship(sound)
		require.Contains(t, out, "has proved nothing")
	})
}

func TestUndoRestoresAnApplicationsOwnVolumes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const service = good + "\nbefore: [true]\nvolumes: {rows: rows}"
		first, withBackup := w.startDatabase(service).Version, w.withBackup()
		w.set(func(s *model.Settings) { withBackup(s); s.Rollout.BackupFirst = &[]string{production} })
		w.writeRow(w.Hosts[0], "kept")
		w.try(service+"\n# second", model.Live)
		w.writeRow(w.Hosts[0], "discarded")
		require.Regexp(t, savedSnapshot, (&pipeline{w: w, admin: true}).exits(0, undone, "env", "undo", production, "--yes"))
		require.Equal(t, []string{"kept"}, rowsOn(w.Hosts[0]))
		w.serve(first, w.Hosts[0])
	})
}

func TestShipRunsTheMigrationThatRestoredDataLacks(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		version, job := s.version(sound)
		s.admin.exits(0, passed, job...)
		s.admin.exits(0, storefront, "env", "stop", storefront, "--yes", "--wait") // So it keeps its version.
		out := s.admin.exits(0, "lacks the migration of "+version, "env", "restore", production, "--yes")
		require.Equal(t, [][]string{{"env", "deploy", storefront, version, "--wait"}, {"env", "rollback", storefront, "--to", "sound1", "--wait"}},
			advisedCommands(out))
		s.admin.exits(0, passed, job...)
		s.requireBackAt(version, version)
		require.Nil(t, s.status().Mismatch)
	})
}

func TestAdviceAfterARestoreOmitsAVersionThatFailedItsWatch(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		dying, _ := s.ship(failsWatch)
		fix, _ := s.ship(sound)
		out := s.admin.exits(0, "lacks the migration of "+fix, "env", "restore", production, "--yes")
		require.Equal(t, dying, s.schema())
		deploy := []string{"env", "deploy", storefront, fix, "--wait"}
		require.Equal(t, [][]string{deploy}, advisedCommands(out))
		require.Contains(t, out, dying+" fits that data, but has failed its watch")
		s.admin.exits(0, "live", deploy...)
		s.requireBackAt(fix, fix)
	})
}

func TestEndOfMaintenanceWarnsOfDataThatMayNotFit(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		const version = "sound1" // The only snapshot precedes its migration, so no version fits that.
		s.admin.exits(0, storefront, "env", "maintenance", "on", storefront)
		s.admin.exits(0, "live", "env", "restore", production, "--yes")
		s.admin.exits(0, "warning: the data of "+production+" lacks the migration of "+version, "env", "maintenance", "off", storefront)
	})
}

func TestUndoIsRefusedWhileAUsedDatabaseWouldKeepTheMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"web"}})
		admin := &pipeline{w: w, admin: true}
		for name, port := range map[string]string{"shop/second": "5440", "shop/queue": "5441"} {
			admin.exits(0, "stored", "env", "set", w.fileWith(
				"{name: "+name+", hosts: web, listen: 'private:"+port+"', rollout: {watch: 0s}}"))
		}
		admin.exits(0, "live", "env", "deploy", "shop/second", w.release(dumping), "--wait")
		queue := "image: 127.0.0.1:5000/redis:8\nrun: [serve]\nprotocol: tcp\n" +
			"volumes: {data: /data, dumps: /dumps}\nbackup: redis"
		admin.exits(0, "live", "env", "deploy", "shop/queue", w.release(queue), "--wait")
		set := func(more string) {
			admin.exits(0, "stored", "env", "set", w.fileWith("{name: shop/web, hosts: web, listen: 8081, "+
				"uses: {db: shop/production, second: shop/second, queue: shop/queue}, rollout: {watch: 0s"+more+"}}"))
		}
		set("")
		w.ends(w.requestMigration(), model.Live)
		w.writeRow(w.Hosts[0], "kept")
		w.ends(w.requestMigration(), model.Live)
		w.writeRow(w.Hosts[0], "discarded")

		const advice = "backup_first: [" + production + "]"
		out := admin.exits(1, advice, undo()...)
		require.Contains(t, out, "shop/second")
		require.NotContains(t, out, "shop/queue")
		require.Equal(t, []string{"discarded", "kept"}, rowsOn(w.Hosts[0]))

		set(", " + advice)
		admin.exits(0, "shop/second", undo()...)
		require.Equal(t, []string{"kept"}, rowsOn(w.Hosts[0]))
	})
}
