// This file tests the identity of a database elsewhere: whose it is, and which applications really use it.

package services

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func (s *shop) urlOf(database string) string {
	return "postgres://shop@/" + database + "?host=" + url.PathEscape(s.server)
}

// createDatabase creates an empty database beside the shop's.
func (s *shop) createDatabase(name string) {
	require.NoError(s.t, os.Mkdir(filepath.Join(s.server, name), 0o700))
	oid := fmt.Append(nil, 1000+len(name))
	require.NoError(s.t, os.WriteFile(filepath.Join(s.server, name, ".oid"), oid, 0o600))
}

func (s *shop) storeURL(environment, address string) {
	s.admin.exits(0, "", "secret", "set", "DATABASE_URL", "--env", environment, "--from-file", s.fileWith(address))
}

// connectTo ships a sound version that has a URL.
func (s *shop) connectTo(address string) {
	s.storeURL(storefront, address)
	name, _ := s.version(sound)
	s.admin.exits(0, passed, s.job(name, serviceFile(sound, name)+withURL)...)
}

const withURL = "secrets: [DATABASE_URL]\n"

func (s *shop) id() string {
	id, _ := os.ReadFile(s.row(".id")) // A database may have none.
	return string(id)
}

// rehearseBeside gives the database the id of a recovered copy of the fleet, as a rehearsal does that sees no session.
func (s *shop) rehearseBeside() {
	view := s.via.Coordination().View()
	id := fmt.Sprintf("forgeyard-id: %s %s %d", production, view.ClusterID, view.Generation+1)
	require.NoError(s.t, os.WriteFile(s.row(".id"), []byte(id), 0o600))
}

// recoverOnNewHosts simulates a recovery that no host has survived. It calls lose while the fleet is gone.
func (s *shop) recoverOnNewHosts(restore, lose func()) {
	s.leave()
	for _, h := range s.Hosts {
		h.KillLink()
		h.KillKeeper()
		require.NoError(s.t, os.RemoveAll(filepath.Join(h.Dir(), "environments")))
	}
	lose()
	s.recoverDatabase(restore)
	for _, h := range s.Hosts {
		h.Reboot()
	}
	s.awaitPresent(len(s.Hosts))
	<-time.After(time.Minute)
}

func (s *shop) requireNothingRuns() {
	s.t.Helper()
	<-time.After(time.Minute)
	for _, h := range s.Hosts {
		require.False(s.t, runsShop(h))
	}
}

func restoreIfEmpty() []string { return []string{"env", "restore", production, "--if-empty", "--yes"} }
func takeOver() []string       { return []string{"env", "restore", production, "--take-over", "--yes"} }

func TestApplicationWhoseURLLeadsElsewhereIsNeitherMigratedNorUndone(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		pooler := filepath.Join(t.TempDir(), "pooler")
		require.NoError(t, os.Symlink(s.server, pooler))
		s.connectTo("postgres://shop@/shop?host=" + url.PathEscape(pooler))
		shipHarm := func(code int, says string) {
			name, _ := s.version(harmful)
			s.admin.exits(code, says, s.job(name, serviceFile(harmful, name)+withURL)...)
		}
		shipHarm(0, passed)
		require.Empty(t, s.environment().Health.Alarms)

		s.createDatabase("staging")
		for backupExit, address := range []string{s.urlOf("gone"), s.urlOf("staging")} {
			s.storeURL(storefront, address)
			migrations := s.migrations()
			shipHarm(1, "DATABASE_URL")
			require.Equal(t, migrations, s.migrations())

			s.admin.exits(0, "live", "env", "restart", storefront, "--wait")
			s.admin.exits(1, "DATABASE_URL", undo()...)
			require.Empty(t, s.lostBefore(time.Now()))
			require.Zero(t, s.closings())
			s.admin.exits(backupExit, "DATABASE_URL", "env", "backup", production)
			require.Contains(t, s.environment().Health.Alarms, "backup")
		}

		s.storeURL(storefront, s.urlOf("shop"))
		s.admin.exits(0, "live", "env", "restart", storefront, "--wait")
		s.admin.try(t.Context(), "env", "backup", production, "--drill") // A simulated image loads no dump.
		require.Zero(t, s.count(`SELECT count(*) FROM forge.environments
			WHERE last_backup->'identity'->'last' ? 'strays'`))
		s.backUpDatabase()
		require.NotContains(t, fmt.Sprint(s.environment().Health.Problems), "DATABASE_URL")
		s.admin.exits(0, undone, undo()...)
	})
}

func TestBackupOfAnAbandonedDatabaseFails(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		s.connectTo(s.urlOf("shop"))
		s.leave()
		backUp := func(code int, says string) { s.admin.exits(code, says, "env", "backup", production) }
		second := t.TempDir()
		require.NoError(t, os.CopyFS(second, os.DirFS(s.server)))
		ofCopy := "postgres://shop@/shop?host=" + url.PathEscape(second)
		s.createDatabase("shop_reports")
		storeSecond := func(address string) {
			s.admin.exits(0, "", "secret", "set", "OTHER_URL", "--env", storefront, "--from-file", s.fileWith(address))
		}

		t.Log("a further database is harmless, and so is a URL that is not in use and gives no answer")
		storeSecond(s.urlOf("shop_reports"))
		name, _ := s.version(sound)
		s.admin.exits(0, passed, s.job(name, serviceFile(sound, name)+"secrets: [DATABASE_URL, OTHER_URL]\n")...)
		s.storeURL(storefront, s.urlOf("planned"))
		storeSecond(s.urlOf("planned"))
		backUp(0, "saved")

		t.Log("the application gets the URL of a copy, and keeps the old one under another name")
		s.storeURL(storefront, ofCopy)
		storeSecond(s.urlOf("shop"))
		backUp(1, "newly stored DATABASE_URL")
		s.admin.exits(0, "live", "env", "restart", storefront, "--wait")
		backUp(1, "secret set DATABASE_URL --env "+production+" --restart")
		require.Contains(t, s.environment().Health.Alarms, "backup")

		t.Log("another application still migrates")
		s.admin.exits(0, "stored", "env", "set", w.fileWith(
			"{name: shop/other, hosts: web, uses: {db: "+production+"}, rollout: {watch: 0s}}"))
		s.admin.exits(0, "snapshot", "env", "deploy", "shop/other", w.release("before: [true]\nrun: [serve]"), "--wait")

		s.admin.exits(0, "", "secret", "set", "DATABASE_URL", "--env", production, "--restart",
			"--from-file", s.fileWith(ofCopy))
		backUp(1, "OTHER_URL")
		storeSecond(ofCopy)
		s.admin.exits(0, "live", "env", "restart", storefront, "--wait")
		backUp(0, "saved")
		require.Empty(t, s.environment().Health.Problems)
	})
}

func TestFleetRestoresNoDatabaseThatALaterGenerationHasTakenOver(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		bad, _ := s.ship(harmful)
		s.rehearseBeside()
		foreign := s.id()
		s.admin.exits(1, "--take-over", undo()...)
		s.admin.exits(1, "--take-over", "env", "restore", production, "--yes")
		s.admin.exits(0, "--take-over", "env", "backup", production)
		require.Contains(t, s.environment().Health.Alarms, "backup")
		require.Equal(t, foreign, s.id())

		s.admin.exits(0, "", takeOver()...)
		require.Empty(t, s.lostBefore(time.Now()))
		require.Empty(t, s.environment().Health.Problems)
		s.admin.exits(0, undone+bad, undo()...)
	})
}

func TestRecoveryStartsNothingOnADatabaseThatMayBeAnothers(t *testing.T) {
	sample.Long(t)
	for name, doubt := range map[string]func(s *shop) error{
		"a session": func(s *shop) error { return os.WriteFile(s.row(".session"), []byte("shop"), 0o600) },
		"no id":     func(s *shop) error { return os.Remove(s.row(".id")) },
		"no mark":   func(s *shop) error { return os.Remove(s.mark()) },
		"another fleet": func(s *shop) error {
			return os.WriteFile(s.row(".id"), []byte("forgeyard-id: "+production+" other 1"), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(t *testing.T, w *world) {
				s := w.openShopElsewhere()
				s.recoverOnNewHosts(func() {}, func() { require.NoError(t, doubt(s)) })
				before := s.id()
				s.admin.exits(1, "--take-over", restoreIfEmpty()...)
				s.admin.exits(1, "--take-over", "env", "restore", production, "--yes")
				s.admin.exits(1, "--take-over", "env", "backup", production)
				s.requireNothingRuns()
				require.Equal(t, before, s.id())

				s.admin.exits(0, "", takeOver()...)
				s.Await("the shop runs", func() bool { return runsShop(s.Hosts[0]) })
				require.Empty(t, s.lostBefore(time.Now()))
			})
		})
	}
}

// mark returns the file of the mark that the fleet renews in its present generation.
func (s *shop) mark() string {
	view, repository := s.via.Coordination().View(), s.environment().Settings.Backup.Repository
	name := fmt.Sprintf("%s.%d", view.ClusterID, view.Generation)
	return filepath.Join(strings.TrimPrefix(repository, "rest:"), "marks", name)
}

func TestRehearsalStopsAtALivingFleetWhoseApplicationHasNoSession(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		mark := s.mark()
		awaitRenewal := func(mark string) {
			before, _ := os.ReadFile(mark) // It may be missing yet.
			s.Await("the mark is renewed", func() bool {
				now, _ := os.ReadFile(mark)
				return string(now) != string(before)
			})
		}
		awaitRenewal(mark)
		t.Log("the hosts also show themselves without a daemon")
		for _, h := range s.Hosts {
			h.KillLink()
		}
		<-time.After(time.Minute)
		awaitRenewal(mark)

		t.Log("a goroutine stands for the living fleet, whose hosts the rehearsal reuses")
		ctx, lose := context.WithCancel(t.Context())
		var living sync.WaitGroup
		defer living.Wait()
		defer lose()
		living.Go(func() {
			for backoff.Sleep(ctx, 30*time.Second) == nil {
				assert.NoError(t, os.WriteFile(mark, []byte(time.Now().String()), 0o600))
			}
		})
		s.recoverOnNewHosts(func() {}, func() {})
		id := s.id()
		s.admin.exits(1, "--take-over", restoreIfEmpty()...)
		s.admin.exits(1, "--take-over", "env", "restore", production, "--yes")
		s.admin.exits(1, "--take-over", "env", "backup", production)
		s.requireNothingRuns()
		require.Equal(t, id, s.id())
		require.Empty(t, s.lostBefore(time.Now()))
		require.NoFileExists(t, s.mark())

		t.Log("after a real loss, the recovery needs no flag")
		lose()
		s.admin.exits(0, "", "env", "backup", production)
		s.Await("the shop runs", func() bool { return runsShop(s.Hosts[0]) })
		awaitRenewal(s.mark())
	})
}

func TestRehearsalOnACopyNeverStartsWithProductionsURL(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		s.connectTo(s.urlOf("shop"))
		s.recoverOnNewHosts(func() {}, func() { s.createDatabase("copy") })
		id, version := s.id(), s.status().Live.Version
		s.storeURL(production, s.urlOf("copy"))
		s.admin.exits(0, "live", "env", "restart", production, "--wait")
		s.admin.exits(1, "leads to another", restoreIfEmpty()...)

		s.storeURL(storefront, s.urlOf("copy"))
		s.admin.exits(0, "live", restoreIfEmpty()...)
		s.requireNothingRuns()
		s.admin.exits(1, "env rollback "+storefront+" --to "+version, "env", "restart", storefront, "--wait")
		s.admin.exits(0, "", "env", "rollback", storefront, "--to", version, "--wait")
		s.Await("the shop runs", func() bool { return runsShop(s.Hosts[0]) })
		require.Equal(t, []string{s.urlOf("copy")}, s.Hosts[0].Variables(storefront, "DATABASE_URL"))
		require.Equal(t, id, s.id())
	})
}

func TestRecoveryStartsNoVersionThatWasUndoneAfterItsBackup(t *testing.T) {
	sample.Long(t)
	const lost = "a restore of a lost database"
	for name, check := range map[string]func(s *shop){
		"a backup":  func(s *shop) { s.admin.exits(0, "", "env", "backup", production) },
		"a restore": func(s *shop) { s.admin.exits(1, "", restoreIfEmpty()...) },
		lost: func(s *shop) {
			require.NoError(s.t, os.RemoveAll(s.row("")))
			s.createDatabase("shop")
			s.admin.exits(0, "", restoreIfEmpty()...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(t *testing.T, w *world) {
				s := w.openShopElsewhere()
				bad, _ := s.ship(harmful)
				restore := s.backUp()
				s.admin.exits(0, undone+bad, undo()...)
				s.backUpDatabase()
				s.recoverOnNewHosts(restore, func() {})
				require.Equal(t, bad, s.status().Live.Version)
				check(s)
				s.requireNothingRuns()
				mismatch := s.status().Mismatch
				require.Equal(t, "sound1", mismatch.Fits)
				// A snapshot shows an undo by its time, and a simulated host's clock is years behind the database's.
				require.Equal(t, name != lost, mismatch.TakenBack)

				s.admin.exits(0, "", "env", "rollback", storefront, "--to", "sound1", "--wait")
				s.Await("the shop runs", func() bool { return runsShop(s.Hosts[0]) })
				require.Nil(t, s.status().Mismatch)
				require.Equal(t, "sound1", s.schema())
			})
		})
	}
}
