// This file tests what an undo means for other environments, and which undo is advised.

package services

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// startBeside starts an environment without a backup on the shop's web host.
func (s *shop) startBeside(name, listen string) {
	settings := s.fileWith("{name: " + name + ", hosts: web, listen: " + listen + ", rollout: {watch: 0s}}")
	s.admin.exits(0, "live", "ship", name, "--settings", settings, "--service", s.fileWith(tcpWithVolumes))
}

// settingsUsing returns the shop's settings with an entry under uses.
func (s *shop) settingsUsing(uses string) string {
	return s.fileWith("{name: " + storefront + ", hosts: web, domains: [shop.localhost], tls: none, uses: {" + uses +
		"}, rollout: {watch: 3s, backup_first: [" + production + "]}}")
}

func TestUndoRefusesADatabaseThatIsNotTheUsedOne(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.startBeside("shop/staging-db", "5433")
		const warning = "names " + production + ", but the database that it uses is shop/staging-db"
		s.admin.exits(0, warning, "env", "set", s.settingsUsing("db: shop/staging-db"))
		require.Contains(t, w.finds("FY-SVC-070").Summary, warning)
		bad, out := s.ship(harmful)
		require.Contains(t, out, warning)
		s.admin.exits(1, "is of "+production+", but "+storefront+" uses shop/staging-db", undo()...)
		s.requireUnchanged(bad)
	})
}

func TestRefusedUndoAdvisesNoRestoreOfADatabaseThatIsNotTheUsedOne(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.startBeside("shop/staging-db", "5433")
		s.admin.exits(0, "lacks the migration of sound1", "env", "restore", production, "--yes")
		s.ship(harmful)
		s.admin.exits(0, "stored", "env", "set", s.settingsUsing("db: shop/staging-db"))
		out := s.admin.exits(1, "but "+storefront+" uses shop/staging-db", undo()...)
		require.NotContains(t, out, "forgeyard env restore")
	})
}

func TestRefusedUndoAdvisesNoRestoreIfTheEarlierReleaseIsGone(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.admin.exits(0, "lacks the migration of sound1", "env", "restore", production, "--yes")
		s.ship(harmful)
		w.exec(`UPDATE forge.releases SET deleted_at = now() WHERE version = 'sound1'`)
		out := s.admin.exits(1, "the release sound1 has been deleted", undo()...)
		require.NotContains(t, out, "forgeyard env restore")
	})
}

func TestRestoreOfDiscardedDataAnnouncesTheLossFromTheSwitchOn(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.admin.exits(0, "the discarded data", "env", "restore", production, "--yes")
		discarded := w.environment().Data.Discarded
		var restore model.Rollout
		w.via.Call(http.MethodGet, "/v1/rollouts/"+discarded.Rollout, nil, &restore)
		switched := slices.IndexFunc(restore.Phases, func(p model.PhaseStart) bool { return p.Phase == model.Apply })
		since := "since " + restore.Phases[switched].At.UTC().Format(time.RFC3339)
		s.admin.exits(0, since, "env", "restore", production, discarded.Snapshot, "--yes")
	})
}

func TestUndoNamesTheUsedEnvironmentsThatKeepTheirData(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.startBeside("queue/production", "6379")
		s.admin.exits(0, "stored", "env", "set", s.settingsUsing("db: "+production+", queue: queue/production"))
		s.ship(harmful)
		s.admin.exits(0, "leaves queue/production with newer data", undo()...)
	})
}

func TestRollbackAdvisesTheUndoThatGoesBackAsFar(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		s.ship(sound)
		out := s.admin.exits(0, "live", "env", "rollback", storefront, "--to", "sound1", "--wait")
		advice := advisedCommands(out)
		require.Len(t, advice, 1, out)
		s.admin.exits(0, undone+bad, append(advice[0], "--yes")...)
		s.requireBackAt("sound1", bad)
	})
}

func TestRepeatedShipDoesNotDenyTheUndo(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, job := s.version(notStarting)
		s.admin.exits(1, "env undo", job...)
		s.admin.exits(0, undone+bad, undo()...)
		out := s.admin.exits(1, bad, job...)
		require.NotContains(t, out, "env restore")
		require.NotContains(t, out, "is not undone")
	})
}

func TestVersionIsUndoneForEveryEnvironmentThatUsesTheData(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		const worker = shopWorker
		s.admin.exits(0, "stored", "env", "set", s.fileWith("{name: "+worker+", hosts: web, listen: 8082, uses: {db: "+
			production+"}, rollout: {watch: 0s}}"))
		s.admin.exits(0, "live", "env", "deploy", worker, "sound1", "--wait")
		bad, _ := s.ship(harmful)
		s.admin.exits(0, "live", "env", "deploy", worker, bad, "--wait")

		out := s.admin.exits(0, "also discards the writes of "+worker, undo()...)
		require.Contains(t, out, worker+" runs sound1")
		require.Empty(t, advisedCommands(out))
		s.admin.exits(1, "no earlier revision", "env", "rollback", worker)
		var e model.Environment
		w.via.Call(http.MethodGet, "/v1/environments/"+worker, nil, &e)
		require.Nil(t, e.Mismatch)
		s.requireBackAt("sound1", bad)
	})
}

func TestRollbackSaysThatTheSiteStaysClosedAndThatNoUndoFits(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.admin.exits(0, "live", "env", "restore", production, "--yes") // This data is older than the first migration.
		s.ship(sound)
		s.admin.exits(0, storefront, "env", "maintenance", "on", storefront)
		const open = "forgeyard env maintenance off " + storefront
		out := s.admin.exits(0, open, "env", "rollback", storefront, "--wait")
		require.Contains(t, out, "the data has a newer migration")
		s.admin.exits(0, open, "env", "restart", storefront, "--wait-for-watch")
	})
}

func TestRepeatedUndoSaysThatTheSiteStaysClosed(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		s.admin.exits(0, undone+bad, undo()...)
		s.admin.exits(0, storefront, "env", "maintenance", "on", storefront)
		s.admin.exits(0, "forgeyard env maintenance off "+storefront, undo()...)
	})
}
