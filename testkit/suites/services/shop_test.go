// This file simulates a shop whose migrations change its database, and a visitor who keeps ordering.

package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// versionKind says how a version of the shop behaves. It begins the version's name.
type versionKind string

const (
	sound       versionKind = "sound"
	harmful     versionKind = "harmful"  // it goes live, and its migration has damaged the orders
	notStarting versionKind = "crashing" // it migrates, and is reverted
	failsWatch  versionKind = "dying"    // it migrates, goes live, and is rolled back
	breaksOff   versionKind = "halfway"  // its migration fails after it has changed the schema
)

const (
	shopPath     = "/v1/environments/" + storefront
	workerDomain = "shop.localhost.worker.localhost"
	shopVolume   = "volumes: {uploads: /uploads}\n"
)

// shop runs in storefront on the second host. Its database is the first host's volume rows, with a file for each order and each applied migration.
// The file "schema" names the one version that fits. shopelsewhere_test.go has another set-up.
type shop struct {
	*world
	admin         *pipeline
	database, web *hosttest.Host
	server        string               // the folder that stands for the server of a database elsewhere, or ""
	shipped       map[string]time.Time // when each version was first shipped
	leave         func()               // stops the visitor

	mu       sync.Mutex
	orders   map[string]time.Time // when each order was acknowledged
	statuses map[int]int          // how often the visitor has got each status
	migrated []string             // the versions whose `before` has run, in order
	copies   map[string]string    // for each version that has an earlier one's image, that version
}

func (w *world) openShop() *shop { return w.openShopOn(dumping) }

func (w *world) newShop() *shop {
	return &shop{
		world: w, admin: &pipeline{w: w, admin: true}, database: w.Hosts[0], web: w.Hosts[1],
		shipped: map[string]time.Time{}, orders: map[string]time.Time{}, statuses: map[int]int{},
		copies: map[string]string{},
	}
}

// openShopOn opens the shop on a database with the given service file.
func (w *world) openShopOn(database string) *shop {
	s := w.newShop()
	w.startDatabase(database)
	withBackup := w.withBackup()
	w.set(func(settings *model.Settings) { withBackup(settings); settings.Backup.Keep = model.Keep{Daily: 30} })
	w.Hosts[2].Stop()
	s.open(s.web)
	return s
}

// open ships the first version to some hosts, and starts the visitor.
func (s *shop) open(hosts ...*hosttest.Host) {
	for _, h := range hosts {
		s.label(h.Name, model.LabelRequest{Add: []string{"web"}})
		h.OnBefore(s.migrate)
	}
	_, job := s.version(sound)
	s.admin.exits(0, passed, append(job, "--settings", s.settings(", backup_first: ["+production+"]"))...)

	ctx, cancel := context.WithCancel(s.t.Context())
	var visiting sync.WaitGroup
	visiting.Go(func() {
		for n := 0; backoff.Sleep(ctx, time.Second) == nil; n++ {
			s.order(fmt.Sprint("order-", n))
		}
	})
	s.leave = func() { cancel(); visiting.Wait() }
	s.t.Cleanup(s.leave)
}

func (s *shop) settings(rollout string) string {
	if s.isElsewhere() {
		rollout += ", absent: 1"
	}
	return s.fileWith("{name: " + storefront + ", hosts: web, domains: [shop.localhost], tls: none, rollout: {watch: 3s" + rollout + "}}")
}

// serviceFile returns the service.yaml of a version, which names its image.
func serviceFile(kind versionKind, version string) string {
	run := map[versionKind]string{notStarting: ", exit-at-start", failsWatch: ", die-after=3s"}[kind]
	return fmt.Sprintf("image: 127.0.0.1:5000/shop:%s\n%sbefore: [%t]\nrun: [serve%s]%s\n", version, shopVolume, kind != breaksOff, run, probed)
}

// withWorker adds a worker to a service.yaml.
func withWorker(service string) string {
	return onlyProcess.ReplaceAllString(service,
		"processes: {web: {run: $1, health: $2}, worker: {run: [serve], health: {steady: 200ms}}}")
}

// version returns the name of a new version, and the command that ships it.
func (s *shop) version(kind versionKind) (name string, job []string) {
	name = fmt.Sprint(kind, len(s.shipped)+1)
	return name, s.job(name, serviceFile(kind, name))
}

func (s *shop) job(version, service string) []string {
	s.shipped[version] = time.Now()
	return []string{"ship", storefront, "--service", s.fileWith(service), "--version", version}
}

// ship ships a new version, and returns its name and the output.
func (s *shop) ship(kind versionKind) (version, out string) {
	<-time.After(3 * time.Second) // The visitor orders between any two versions.
	version, job := s.version(kind)
	code, out := s.admin.try(s.t.Context(), job...)
	require.Equal(s.t, kind == sound || kind == harmful, code == 0, out)
	return version, out
}

func (s *shop) row(name string) string {
	if s.isElsewhere() {
		return filepath.Join(s.server, "shop", name)
	}
	return environmentDir(s.database, "volumes/rows", name)
}

// rowsOf returns the folder with the rows that an application uses.
func (s *shop) rowsOf(application string) string {
	if application == shopStaging {
		return filepath.Join(s.web.Dir(), "environments", stagingDatabase, "volumes/rows")
	}
	return s.row("")
}

func (s *shop) orderFiles(application string) []string {
	files, _ := filepath.Glob(filepath.Join(s.rowsOf(application), "order-*")) // The pattern is valid.
	return files
}

// harm appends "<VERSION>" to every order, if the version is a harmful one.
func (s *shop) harm(application, version string) {
	if !strings.HasPrefix(version, string(harmful)) {
		return
	}
	for _, file := range s.orderFiles(application) {
		text, err := os.ReadFile(file)
		assert.NoError(s.t, errors.Join(err, os.WriteFile(file, fmt.Appendf(text, "<%s>", version), 0o600)))
	}
}

// damage returns what harmful versions have written into an application's orders.
func (s *shop) damage(application string) string {
	var all []byte
	for _, file := range s.orderFiles(application) {
		text, err := os.ReadFile(file)
		require.NoError(s.t, err)
		all = append(all, text...)
	}
	return string(all)
}

func (s *shop) migrate(application, version string) {
	if application == shopStaging {
		s.harm(application, version)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.migrated = append(s.migrated, version)
	version = cmp.Or(s.copies[version], version)
	switch _, err := os.Stat(s.row("applied-" + version)); {
	case err == nil:
	case strings.HasPrefix(version, string(breaksOff)):
		assert.NoError(s.t, os.WriteFile(s.row("schema"), []byte(version), 0o600))
	default:
		s.harm(application, version)
		assert.NoError(s.t, errors.Join(os.WriteFile(s.row("schema"), []byte(version), 0o600), os.WriteFile(s.row("applied-"+version), nil, 0o600)))
	}
}

// codeOf returns the version that first had a version's image. Only that one has a schema of its own.
func (s *shop) codeOf(version string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.copies[version], version)
}

func (s *shop) addCopy(version, of string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copies[version] = of
}

func (s *shop) migrations() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.migrated)
}

func (s *shop) schema() string {
	text, _ := os.ReadFile(s.row("schema")) // Data from before the first migration has none.
	return string(text)
}

func (s *shop) frontHost() *hosttest.Host {
	if s.isElsewhere() {
		return s.readyHost()
	}
	return s.web
}

func (s *shop) front() (status int, version string) {
	return s.frontHost().Visit("http://shop.localhost/")
}

// order reads a page, and writes through the site, through a second application, and through each worker that runs.
func (s *shop) order(name string) {
	status, _ := s.front()
	s.mu.Lock()
	s.statuses[status]++
	s.mu.Unlock()
	if s.frontHost().Post("http://shop.localhost/") == http.StatusOK {
		s.store(name)
	}
	if s.frontHost().Post("http://"+workerDomain+"/") == http.StatusOK {
		s.store(name + "-second")
	}
	isWorker := func(process string) bool { return strings.HasPrefix(process, "worker") }
	for _, h := range s.Hosts {
		if slices.ContainsFunc(slices.Concat(h.Processes(storefront), h.Processes(shopWorker)), isWorker) {
			s.store(name + "-worker")
			return
		}
	}
}

func (s *shop) store(name string) {
	if s.databaseAnswers() && os.WriteFile(s.row(name), nil, 0o600) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.orders[name] = time.Now()
	}
}

// doomed returns the missing orders that were acknowledged while the restore that has discarded them was under way. The
// hosts get a moment to hear of it.
func (s *shop) doomed() (names []string) {
	var history model.RolloutList
	s.via.Call(http.MethodGet, envPath+"/rollouts", nil, &history)
	s.mu.Lock()
	defer s.mu.Unlock()
	present := s.orderFiles(storefront)
	moment := time.Second
	if len(s.Nodes) > 1 {
		// Simulated daemons do not wake each other, so the coordinator polls for a second, and then a host's gateway.
		moment = 2*time.Second + 100*time.Millisecond
	}
	for _, r := range history.Rollouts {
		if r.Action != model.Restore || r.State != model.Live {
			continue
		}
		from, until := s.dbClock.Virtual(r.RequestedAt).Add(moment+dbclock.Step), s.dbClock.Virtual(*r.FinishedAt)
		for name, at := range s.orders {
			if at.After(from) && at.Before(until) && !slices.Contains(present, s.row(name)) {
				names = append(names, name)
			}
		}
	}
	return names
}

// lostBefore returns the orders that were acknowledged before a time and are missing. It forgets all missing orders.
func (s *shop) lostBefore(limit time.Time) []string {
	early, _ := s.lost(limit)
	return early
}

// lost is like lostBefore, and also counts all missing orders.
func (s *shop) lost(limit time.Time) (early []string, all int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	present := s.orderFiles(storefront)
	for name, at := range s.orders {
		if !slices.Contains(present, s.row(name)) {
			all++
			if delete(s.orders, name); at.Before(limit) {
				early = append(early, name)
			}
		}
	}
	return early, all
}

func (s *shop) status() (e model.Environment) {
	s.via.Call(http.MethodGet, shopPath, nil, &e)
	return e
}

// requireBackAt checks that a version serves on its own schema, with every order from before another version was shipped.
func (s *shop) requireBackAt(version, undone string) {
	s.t.Helper()
	status, serving := s.front()
	require.Equal(s.t, http.StatusOK, status)
	require.Equal(s.t, []string{version, version}, []string{serving, s.schema()})
	require.Empty(s.t, s.lostBefore(s.shipped[undone]))
}

// backUpDatabase takes a backup as the schedule does, after any that is running.
func (s *shop) backUpDatabase() (snapshot string) {
	s.Await("no backup runs", func() bool { return s.count(`SELECT count(*) FROM forge.commands WHERE finished_at IS NULL`) == 0 })
	s.runTask(model.BackupTask, model.CommandSucceeded)
	return s.environment().Data.Backup.Last.ID
}

// killedAfter runs a command, and kills it when the daemon has answered its n-th request that changes something.
func (s *shop) killedAfter(n int, args ...string) (code int, out string, killed bool) {
	ctx, kill := context.WithCancel(s.t.Context())
	defer kill()
	var mu sync.Mutex
	command := &pipeline{w: s.world, admin: true}
	command.answered = func(r *http.Request) error {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPost {
			if n--; n == 0 {
				command.killed.Store(true)
				kill()
			}
		}
		return ctx.Err()
	}
	code, out = command.try(ctx, args...)
	return code, out, ctx.Err() != nil
}

func undo(flags ...string) []string {
	return append([]string{"env", "undo", storefront, "--yes"}, flags...)
}
