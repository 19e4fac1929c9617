// This file runs the shop on three machines with a database elsewhere, and tests its undo amid their faults.

package services

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// failoverTime is how long a failover of Patroni takes. It exceeds the 30 s for which a host continues a deployment.
const failoverTime = 45 * time.Second

// openShopElsewhere needs a world with three daemons. Each shares a machine with the host that has its index.
func (w *world) openShopElsewhere() *shop {
	s := w.newShop()
	s.server = w.t.TempDir()
	require.NoError(w.t, os.Mkdir(s.row(""), 0o700))
	require.NoError(w.t, os.WriteFile(s.row(".oid"), []byte("1"), 0o600))
	w.writeSecretKey()
	w.storePassword("the right password")
	w.via.Call(http.MethodPost, "/v1/secrets", stored.SetRequest{
		Scope:  stored.Scope{Environment: production},
		Values: map[string]string{"DATABASE_URL": "postgres://shop@/shop?host=" + url.PathEscape(s.server)},
	}, nil)
	w.set(func(settings *model.Settings) {
		settings.Listen, settings.External = "", &model.External{URLSecret: "DATABASE_URL"}
		settings.Rollout = model.Policy{Absent: 1, Watch: new(model.Duration)}
		settings.Backup = &model.Backup{
			Repository: "rest:" + w.t.TempDir(), Cron: "0 * * * *", Keep: model.Keep{Daily: 30},
			Secrets: []string{"RESTIC_PASSWORD"}, Drill: new(false), // A drill would run the scripts that tests count.
		}
	})
	w.try("image: 127.0.0.1:5000/postgres:17\nprotocol: tcp\nport: 5432\nbackup: postgres\n"+
		"volumes: {data: /var/lib/postgresql/data, socket: /var/run/postgresql, dumps: /dumps}", model.Live)
	w.runTask(model.BackupInitTask, model.CommandSucceeded)
	s.open(w.Hosts...)
	return s
}

func (s *shop) isElsewhere() bool { return s.server != "" }

// readyHost returns the host that a balancer would choose. Without a ready one, that is one whose port is open.
func (s *shop) readyHost() *hosttest.Host {
	chosen := s.web
	for _, h := range s.Hosts {
		switch status := h.CheckReadiness(); {
		case status == http.StatusOK:
			return h
		case status != 0:
			chosen = h
		}
	}
	return chosen
}

func (s *shop) databaseAnswers() bool {
	if !s.isElsewhere() {
		return s.database.Serves(production)
	}
	_, err := os.Stat(filepath.Join(s.server, "down"))
	return err != nil
}

// secondDatabases lists what restores have loaded on the server, and have neither switched to nor dropped.
func (s *shop) secondDatabases() []string {
	found, _ := filepath.Glob(filepath.Join(s.server, "shop_restoring_*")) // The pattern is valid.
	return found
}

// failOver takes the shop's database and the fleet's own away, as a failover of Patroni does, until it returns.
func (s *shop) failOver() {
	down := filepath.Join(s.server, "down")
	require.NoError(s.t, os.WriteFile(down, nil, 0o600))
	admit := s.refuseDatabase()
	<-time.After(failoverTime)
	admit()
	require.NoError(s.t, os.Remove(down))
}

// avoid makes the team's commands run on another machine than the i-th.
func (s *shop) avoid(i int) {
	s.via = s.Nodes[(i+1)%len(s.Nodes)]
	admin, _ := s.admins.Load(s.via.Name)
	s.world.admin = admin.(*http.Client)
}

func (s *shop) powerOff(i int) {
	s.Nodes[i].Kill()
	s.Hosts[i].KillLink()
	s.Hosts[i].KillKeeper()
}

// powerOn boots the i-th machine, and waits until its host has caught up.
func (s *shop) powerOn(i int) {
	require.NoError(s.t, s.Nodes[i].Start(daemon.Start{}))
	s.avoid(i)
	s.Hosts[i].Reboot()
	s.awaitPresent(len(s.Hosts))
	s.Await("the host has caught up", func() bool {
		const behindSQL = `SELECT count(*) FROM forge.environments e JOIN forge.host_reports r ON r.environment = e.name
			WHERE r.host = $1 AND r.report->>'decision' <> e.live`
		return s.count(behindSQL, s.Hosts[i].Name) == 0
	})
}

// loadingMachine waits until a dump is being loaded, and returns the machine that does it.
func (s *shop) loadingMachine() int {
	s.Await("a dump is being loaded", func() bool { return len(s.secondDatabases()) > 0 })
	return slices.IndexFunc(s.Hosts, func(h *hosttest.Host) bool {
		const loadsSQL = `SELECT count(*) FROM forge.commands WHERE (task, state, host) = ($1, 'running', $2)`
		return s.count(loadsSQL, model.RestoreTask, h.Name) > 0
	})
}

func TestUndoOutlastsAFailoverThatTakesTheFleetsDatabaseAway(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		operator := w.withToken("operator", "--permission", "env.read:shop,env.deploy:shop,env.exec:shop")
		for _, losesMachine := range []bool{false, true} {
			bad, _ := s.ship(harmful)
			held := s.holdUndo(operator, model.Fetch)
			held.resume()
			victim := s.loadingMachine()
			<-time.After(5 * time.Second) // The application's hosts have the old version by now.
			if losesMachine {
				s.avoid(victim)
				s.powerOff(victim)
			}
			s.closedFor()
			s.failOver()
			require.Zero(t, s.closedFor())

			code, out := held.wait()
			require.Zero(t, code, out)
			require.Contains(t, out, "trying again")
			s.requireBackAt("sound1", bad)
			require.Empty(t, s.damage(storefront))
			require.Empty(t, s.secondDatabases())
		}
	})
}

func TestReplacedDatabaseIsDroppedSevenDaysAfterItsBackup(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		s.ship(harmful)
		s.admin.exits(0, "keeps the discarded data for seven days", undo()...)
		aside := filepath.Join(s.server, w.environment().Data.Discarded.Database)
		backUpAfter := func(age string) {
			w.exec(`SET LOCAL session_replication_role = replica;
				UPDATE forge.environments SET last_backup = jsonb_set(last_backup, '{asides,0,at}',
				to_jsonb(coordination.clock() - interval '` + age + `')) WHERE name = '` + production + `'`)
			s.backUpDatabase()
		}
		backUpAfter("6 days 23 hours")
		require.DirExists(t, aside)
		backUpAfter("7 days")
		require.NoDirExists(t, aside)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.environments WHERE last_backup ? 'asides'`))
	})
}

func TestUndoElsewhereNamesTheRoomThatItNeedsAndChecksADiskThatItSees(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShopElsewhere()
		settings := w.environment().Settings
		settings.External.Disk = s.server
		w.via.Call(http.MethodPost, "/v1/environments", settings, nil)
		s.admin.exits(0, "live", "env", "deploy", production, "--wait")
		require.NoError(t, os.WriteFile(s.row("table"), make([]byte, 1<<20), 0o600))
		bad, _ := s.ship(harmful)
		_, out := s.admin.try(t.Context(), undo("--dry-run", "-o", "json")...)
		require.GreaterOrEqual(t, decodeResult[model.UndoPlan](out).Room[production], int64(2<<20))

		require.NoError(t, os.WriteFile(filepath.Join(s.server, "full"), nil, 0o600))
		require.Contains(t, s.admin.exits(1, "nothing was changed", undo()...), s.server)
		require.Zero(t, s.closings())
		s.requireUnchanged(bad)

		require.NoError(t, os.Remove(filepath.Join(s.server, "full")))
		s.admin.exits(0, undone+bad, undo()...)
		s.requireBackAt("sound1", bad)
	})
}
