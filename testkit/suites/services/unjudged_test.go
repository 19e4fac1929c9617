// This file tests that no application starts after a recovery until its database elsewhere has been checked.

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

// recoverWithANewHost simulates a recovery in which one host comes back under its name, but with an empty disk.
func (s *shop) recoverWithANewHost() *hosttest.Host {
	lost := s.Hosts[2]
	lost.KillLink()
	lost.KillKeeper()
	require.NoError(s.t, os.RemoveAll(filepath.Join(lost.Dir(), "environments")))
	s.recoverDatabase(func() {})
	lost.Reboot()
	s.awaitPresent(len(s.Hosts))
	<-time.After(time.Minute)
	return lost
}

func TestApplicationStartsAfterARecoveryOnlyOnceItsDatabaseIsRestored(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		require.NoError(t, os.WriteFile(s.row("monday"), nil, 0o600))
		s.admin.exits(0, "", "env", "backup", production)
		s.leave()
		require.NoError(t, os.RemoveAll(s.row("")))
		require.NoError(t, os.Mkdir(s.row(""), 0o700))
		require.NoError(t, os.WriteFile(s.row(".oid"), []byte("2"), 0o600))

		replaced := s.recoverWithANewHost()
		require.False(t, runsShop(replaced))
		require.True(t, runsShop(s.Hosts[0]), "a host that has survived keeps serving")
		require.NotEqual(t, model.Healthy, s.status().HealthState())
		advice := "env restore " + production + " --if-empty"
		s.admin.exits(0, "--if-empty", "env", "status", storefront)
		s.admin.exits(1, advice, "env", "restart", storefront, "--wait")
		s.admin.exits(1, "", "env", "backup", production)
		require.False(t, runsShop(replaced), "the backup of an empty database proves nothing")

		s.admin.exits(0, "live", "env", "restore", production, "--if-empty", "--yes")
		require.FileExists(t, s.row("monday"))
		s.Await("the new host serves", func() bool { return replaced.CheckReadiness() == http.StatusOK })
		s.Await("the shop is healthy", func() bool { return s.status().HealthState() == model.Healthy })
	})
}

func TestApplicationStartsAfterARecoveryOnceItsDatabaseIsKnownToHaveSurvived(t *testing.T) {
	sample.Long(t)
	for name, check := range map[string]func(s *shop){
		"a backup":  func(s *shop) { s.admin.exits(0, "", "env", "backup", production) },
		"a restore": func(s *shop) { s.admin.exits(1, "", "env", "restore", production, "--if-empty", "--yes") },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(t *testing.T, w *world) {
				s := w.openShopElsewhere()
				replaced := s.recoverWithANewHost()
				require.False(t, runsShop(replaced))
				check(s)
				s.Await("the new host serves", func() bool { return runsShop(replaced) })
			})
		})
	}
}

func runsShop(h *hosttest.Host) bool { return len(h.Running(storefront)) > 0 }

func TestDumpsThatAreNewerThanTheFleetsBackupAreNoSecondHistory(t *testing.T) {
	sample.Long(t)
	for name, isLost := range map[string]bool{"the database has survived": false, "it is lost too": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(t *testing.T, w *world) {
				s := w.openShopElsewhere()
				require.NoError(t, os.WriteFile(s.row("monday"), nil, 0o600))
				s.admin.exits(0, "", "env", "backup", production)
				saved := w.backUp()
				s.admin.exits(0, "", "env", "backup", production)
				s.leave()
				code := 1
				if isLost {
					code = 0
					require.NoError(t, os.RemoveAll(s.row("")))
					require.NoError(t, os.Mkdir(s.row(""), 0o700))
					require.NoError(t, os.WriteFile(s.row(".oid"), []byte("2"), 0o600))
				}
				w.recoverDatabase(saved)
				<-time.After(time.Minute)

				s.admin.exits(code, "", "env", "restore", production, "--if-empty", "--yes", "--skip-backup")
				// The next backup may run on a new machine that has neither taken nor loaded a snapshot.
				for _, h := range s.Hosts {
					require.NoError(t, os.RemoveAll(environmentDir(h, "history.json")))
				}
				s.admin.exits(0, "", "env", "backup", production)
				require.Empty(t, w.environment().Data.Backup.Fork)
			})
		})
	}
}

func TestDumpThatAnotherFleetTakesAfterTheRestoreIsASecondHistory(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		require.NoError(t, os.WriteFile(s.row("monday"), nil, 0o600))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		saved := w.backUp()
		// This dump is hidden until after the restore, so that it looks like the work of a fleet that lives on.
		w.runTask(model.BackupTask, model.CommandSucceeded)
		e := w.environment()
		late := e.Data.Backup.Last.ID
		file := filepath.Join(strings.TrimPrefix(e.Settings.Backup.Repository, "rest:"), production, late+".json")
		require.NoError(t, os.Rename(file, file+".hidden"))
		s.recoverOnNewHosts(saved, func() {
			require.NoError(t, os.RemoveAll(s.row("")))
			s.createDatabase("shop")
		})
		s.admin.exits(0, "live", append(restoreIfEmpty(), "--skip-backup")...)

		require.NoError(t, os.Rename(file+".hidden", file))
		for _, h := range s.Hosts { // The next backup may run on a host that has not loaded the dump.
			require.NoError(t, os.RemoveAll(environmentDir(h, "history.json")))
		}
		s.admin.exits(0, "", "env", "backup", production)
		require.Regexp(t, "another copy.*"+late, w.environment().Data.Backup.Fork)
		require.FileExists(t, file)
	})
}
