// This file tests that no application takes a write that an undo or a restore will discard, and how each returns.

package services

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// addSecond creates a second application on the shop's database.
func (s *shop) addSecond() {
	rollout := "watch: 0s"
	if s.isElsewhere() {
		rollout += ", absent: 1"
	}
	s.admin.exits(0, "", "env", "set", s.fileWith("{name: "+shopWorker+", hosts: web, tls: none, rollout: {"+rollout+
		"}, domains: ["+workerDomain+"], uses: {db: "+production+"}}"))
}

// shipUser ships an application of another project that uses the shop's database.
func (s *shop) shipUser(name, settings, service string) {
	s.admin.exits(0, "live", "ship", name, "--version", "1", "--service", s.fileWith(service), "--settings",
		s.fileWith("{name: "+name+", hosts: web, uses: {db: "+production+"}, rollout: {watch: 0s}"+settings+"}"))
}

func (s *shop) secondServes() string {
	_, version := s.web.Visit("http://" + workerDomain + "/")
	return version
}

func (s *shop) post(environment string) *httptest.ResponseRecorder {
	return s.web.Send(environment, httptest.NewRequest(http.MethodPost, "/", nil))
}

func TestEveryApplicationRefusesWritesUntilAnUndoIsGivenUp(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const api, mailer, pooler = "api/production", "mailer/production", "pooler/production"
		s := w.openDrilledShop()
		s.shipUser(api, ", listen: 8082", withWorker(good)+"\ntasks: {bill: {run: [true, take=50m]}}")
		s.shipUser(mailer, "", "run: [serve]\nhealth: {steady: 500ms}")
		s.shipUser(pooler, ", listen: 6432", "protocol: tcp\nrun: [serve]\nhealth: {steady: 500ms}")
		bad, _ := s.ship(harmful)
		s.admin.exits(0, "", "env", "tasks", api, "--run", "bill")
		w.Await("the task runs", func() bool { return s.web.RunsTasks(api) == 1 })
		w.withToken("narrow", "--permission", "env.read:shop,env.deploy:shop,env.exec:shop").
			exits(cli.ExitDenied, "env.deploy:another environment", undo()...)

		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoPreparing))
		requireReadOnly := func() {
			t.Helper()
			status, _ := s.web.Request(api)
			require.Equal(t, http.StatusOK, status)
			require.Equal(t, http.StatusServiceUnavailable, s.post(api).Code)
			require.NotEmpty(t, s.post(api).Header().Get("Retry-After"))
			require.Equal(t, http.StatusServiceUnavailable, s.web.Post("http://shop.localhost/"))
			require.Equal(t, []string{"web 1"}, s.web.Processes(api))
			require.Zero(t, s.web.RunsTasks(api))
			require.Empty(t, append(s.web.Running(mailer), s.web.Running(pooler)...))
		}
		requireReadOnly()
		s.admin.exits(1, "is closed until", "env", "restart", api)
		s.admin.exits(0, "takes no writes", "env", "status", api)
		s.admin.exits(1, model.ErrState.Code, "env", "maintenance", "off", api)

		t.Log("a host that boots without the fleet stays closed")
		s.web.KillLink()
		s.web.KillKeeper()
		s.web.StartKeeper()
		w.Await("it serves", func() bool { status, _ := s.web.Request(api); return status == http.StatusOK })
		requireReadOnly()
		s.web.StartLink()

		held.interrupt()
		<-time.After(time.Second)
		held.resume()
		held.wait()
		require.Empty(t, s.lastUndo().Losses())
		w.Await("all have opened again", func() bool {
			running := len(s.web.Running(api)) + len(s.web.Running(mailer)) + len(s.web.Running(pooler))
			return running == 4 && s.post(api).Code == http.StatusOK
		})
		require.Equal(t, http.StatusOK, s.web.Post("http://shop.localhost/"))
		s.requireUnchanged(bad)
	})
}

func TestSecondApplicationShowsTheMaintenancePageAndReturnsWithTheVersionThatFits(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const api = "api/production"
		s := w.openDrilledShop()
		bad, _ := s.ship(harmful)
		s.addSecond()
		s.admin.exits(0, "live", "env", "deploy", shopWorker, bad, "--wait") // It has never run another version.
		s.shipUser(api, ", listen: 8082", "before: [true]\n"+good)

		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoSwitching))
		require.Empty(t, append(s.web.Running(api), s.web.Running(shopWorker)...))
		page := s.web.Send(api, httptest.NewRequest(http.MethodGet, "/", nil))
		require.Contains(t, page.Body.String(), "Down for maintenance")
		held.resume()
		code, out := held.wait()
		require.Zero(t, code, out)
		require.Contains(t, out, "takes "+shopWorker+" back to sound1")
		require.Contains(t, out, "runs the migration of 1 in "+api+" again")
		require.Empty(t, s.doomed())
		require.Equal(t, "sound1", s.secondServes())
		require.Equal(t, http.StatusOK, s.post(api).Code)
		require.Equal(t, []string{"sound1", bad, bad, "1", "1"}, s.migrations())
	})
}

// With this many environments, the coordinator reads the idle ones only once a second.
func TestSecondApplicationIsClosedAtOnceAmongManyEnvironments(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const api = "api/production"
		s := w.openShop()
		s.shipUser(api, ", listen: 8082", good)
		snapshot := s.backUpDatabase()
		for n := range 200 {
			s.admin.exits(0, "", "env", "set", s.fileWith(fmt.Sprintf("{name: idle/e%d, hosts: none}", n)))
		}
		<-time.After(2 * time.Second)
		require.Equal(t, http.StatusOK, s.post(api).Code)

		var restoring sync.WaitGroup
		defer restoring.Wait()
		restoring.Go(func() { s.admin.exits(0, "live", "env", "restore", production, snapshot, "--yes") })
		for s.count(`SELECT count(*) FROM forge.rollouts WHERE restore ? 'closes'`) == 0 {
			<-time.After(10 * time.Millisecond)
		}
		<-time.After(50 * time.Millisecond)
		require.Equal(t, http.StatusServiceUnavailable, s.post(api).Code)
	})
}

func TestCloseFirstClosesThePagesOfEveryApplication(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.addSecond()
		s.admin.exits(0, "live", "env", "deploy", shopWorker, "sound1", "--wait")
		s.ship(harmful)
		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoPreparing), "--close-first")
		require.Empty(t, s.secondServes())
		held.resume()
		code, out := held.wait()
		require.Zero(t, code, out)
		require.Equal(t, "sound1", s.secondServes())
	})
}

func TestRestoreClosesTheApplicationsAndStartsTheVersionThatFits(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openDrilledShop()
		version, _ := s.ship(sound)
		restore := []string{"env", "restore", production, "--yes"}
		w.withToken("narrow", "--permission", "env.read:shop,env.exec:shop").
			exits(cli.ExitDenied, storefront+" uses that data", restore...)

		s.database.FillDisk(true)
		s.admin.exits(1, "disk", restore...)
		s.database.FillDisk(false)
		w.Await("orders work again", func() bool { return s.web.Post("http://shop.localhost/") == http.StatusOK })
		require.Zero(t, s.closedFor())
		s.requireUnchanged(version)

		s.admin.exits(0, storefront+" runs sound1", restore...)
		require.Empty(t, s.doomed())
		require.Less(t, s.closedFor(), 15*time.Second, "the pages were shown during the load")
		s.requireBackAt("sound1", version)
		require.Nil(t, s.status().Mismatch)
	})
}

func TestVersionThatFitsARestoreKeepsThePresentSettingsAndVariables(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		snapshot := s.backUpDatabase()
		settings := s.fileWith("{name: " + storefront + ", hosts: web, domains: [shop.localhost], tls: none, " +
			"env: {MAIL: new}, rollout: {watch: 3s, backup_first: [" + production + "]}}")
		_, job := s.version(sound)
		s.admin.exits(0, passed, append(job, "--settings", settings)...)
		s.admin.exits(0, "", "env", "var", "set", storefront, "PAYMENTS=off", "--wait-for-watch")

		s.admin.exits(0, storefront+" runs sound1", "env", "restore", production, snapshot, "--yes")
		require.Equal(t, []string{"off"}, s.web.Variables(storefront, "PAYMENTS"))
		require.Equal(t, []string{"new"}, s.web.Variables(storefront, "MAIL"))
	})
}

func TestRestoreWaitsForNoAbsentHostUnlessThatIsAllowed(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.backUpDatabase()
		s.web.Stop()
		w.awaitPresent(1)
		s.admin.exits(1, "add --absent 1", "env", "restore", production, "--yes")
		s.admin.exits(0, "live", "env", "restore", production, "--yes", "--absent", "1")
		s.web.Reboot()
		w.Await("orders work again", func() bool { return s.web.Post("http://shop.localhost/") == http.StatusOK })
	})
}

func TestApplicationWithItsOwnDataRefusesWritesDuringItsRestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const service = good + "\nbefore: [true]\nvolumes: {rows: rows}"
		first, withBackup := w.startDatabase(service).Version, w.withBackup()
		w.set(func(s *model.Settings) { withBackup(s); s.Rollout.BackupFirst = &[]string{production} })
		w.writeRow(w.Hosts[0], "kept")
		w.try(service+"\ntimeout: 9m", model.Live)
		for _, phase := range []model.Phase{model.Apply, model.Commit} {
			held := &trap{phase: phase, resume: make(chan struct{})}
			w.trap.Store(held)
			var r model.Rollout
			w.via.Call(http.MethodPost, envPath+"/restore", model.RestoreRequest{}, &r)
			w.Await("the restore reaches "+string(phase), held.reached.Load)
			status, _ := w.Hosts[0].Request(production)
			require.Equal(t, phase == model.Apply, status == http.StatusOK)
			order := w.Hosts[0].Send(production, httptest.NewRequest(http.MethodPost, "/", nil))
			require.Equal(t, http.StatusServiceUnavailable, order.Code)
			close(held.resume)
			w.Await("it is live", func() bool { return w.environment().Live.ID == r.ID })
			w.serve(first, w.Hosts[0])
		}
	})
}

func TestWorkerWithItsOwnDataStopsForARestoreAndAnUndoThatMigrates(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const worker = "run: [serve]\nhealth: {steady: 500ms}\nvolumes: {rows: rows}"
		admin, host := &pipeline{w: w, admin: true}, w.Hosts[0]
		w.startDatabase(good + "\nvolumes: {rows: rows}")
		withBackup := w.withBackup()
		w.set(func(s *model.Settings) {
			withBackup(s)
			s.Listen, s.Rollout.BackupFirst = "", &[]string{production}
		})
		w.writeRow(host, "kept")
		deploy := func(service string) (version string) {
			version = w.release(service)
			admin.exits(0, "live", "env", "deploy", production, version, "--skip-backup", "--wait-for-watch")
			return version
		}
		deploy(worker)
		w.runTask(model.BackupTask, model.CommandSucceeded)
		admin.exits(0, "live", "env", "restore", production, "--yes")
		first := deploy(worker + "\nbefore: [true]")
		deploy(worker + "\nbefore: [true, second]")
		w.writeRow(host, "discarded")
		admin.exits(0, "runs the migration of "+first+" again", "env", "undo", production, "--yes")
		require.Equal(t, []string{"kept"}, rowsOn(host))
		require.Equal(t, []string{first}, host.Running(production))
		require.Nil(t, w.environment().Mismatch)
		const earlyStopsSQL = `SELECT count(*) FROM forge.rollouts stop JOIN forge.rollouts next
			ON next.ordinal = stop.ordinal + 1 AND next.restore IS NOT NULL AND NOT next.restore ? 'prepared'
			WHERE stop.action = 'stop'`
		require.Equal(t, 2, w.count(earlyStopsSQL), "it has stopped before each download")
	})
}

func TestStoppedEnvironmentShowsTheMaintenancePageOnItsPort(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin, answers := &pipeline{w: w, admin: true}, func(want int) {
			w.Await("the port answers", func() bool {
				status, _ := w.Hosts[0].Request(production)
				return status == want
			})
		}
		w.startDatabase(good + "\nvolumes: {rows: rows}")
		admin.exits(0, production, "env", "maintenance", "on", production)
		admin.exits(0, production, "env", "stop", production, "--yes", "--wait")
		answers(http.StatusServiceUnavailable)
		admin.exits(0, production, "env", "maintenance", "off", production)
		answers(0)
	})
}

func TestUndoWithoutABackupBeforeTheMigrationTakesTheLastEarlierSnapshot(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		snapshot := s.backUpDatabase()
		<-time.After(3 * time.Second)
		for _, version := range []string{"unsaved", "harmful-unsaved"} {
			s.admin.exits(0, version, append(s.job(version, serviceFile(sound, version)), "--no-deploy")...)
			s.admin.exits(0, "live", "env", "deploy", storefront, version, "--skip-backup", "--wait-for-watch")
		}
		s.backUpDatabase()
		out := s.admin.exits(0, "(snapshot "+snapshot+"); that is the last earlier snapshot", undo()...)
		require.Contains(t, out, "runs the migration of unsaved again")
		require.Empty(t, s.damage(storefront))
		s.requireBackAt("unsaved", "sound1")
		s.admin.exits(0, "nothing was changed", undo()...)
	})
}

func TestUndoKnowsThatASecondApplicationHasMigratedFirst(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		s.addSecond()
		<-time.After(3 * time.Second)
		s.backUpDatabase()
		<-time.After(3 * time.Second)
		bad, job := s.version(harmful)
		s.admin.exits(0, bad, append(job, "--no-deploy")...)
		for _, application := range []string{shopWorker, storefront} {
			s.admin.exits(0, "live", "env", "deploy", application, bad, "--wait-for-watch")
		}
		require.NotEmpty(t, s.damage(storefront))
		s.admin.exits(0, undone+bad, undo()...)
		require.Empty(t, s.damage(storefront))
		require.Equal(t, []string{"sound1", "sound1"}, []string{s.schema(), s.secondServes()})
	})
}
