// This file simulates servers that share a bucket, so that one can be restored from another's backups.

package installer_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const shop, database = "shop/live", "db/live"

// tables are the contents of the shop's database. Version n of the shop needs the schema n.
type tables struct {
	orders []int
	schema int
}

// records are what the fleet's own database knows about the shop.
type records struct {
	version    int
	migratedAt time.Time // when that version's migration ran
	lastDump   *snapshot
}

// snapshot is a backup of the fleet, or a dump of the shop's database.
type snapshot struct {
	model.FleetSnapshot
	fleetbackup.Position
	parent    *snapshot // the one before it, or the one from which its server was restored
	overruled bool

	tables
	records
	apps    map[string]memoryApp
	cluster model.Maintenance
	backup  model.FleetBackup
	folder  []byte
}

func (s *snapshot) descendsFrom(other *snapshot) bool {
	return s == other || s.parent != nil && s.parent.descendsFrom(other)
}

// repository lists snapshots, oldest first.
type repository []*snapshot

// newest returns the newest snapshot that passes a test, or nil.
func (r repository) newest(test func(*snapshot) bool) *snapshot {
	for _, s := range slices.Backward(r) {
		if test(s) {
			return s
		}
	}
	return nil
}

func (r repository) find(id string) *snapshot {
	return r.newest(func(s *snapshot) bool { return s.ID == id })
}

// heads returns the last snapshot of each history that is neither continued nor overruled by another.
func (r repository) heads() repository {
	return slices.DeleteFunc(slices.Clone(r), func(s *snapshot) bool {
		return s.overruled || slices.ContainsFunc(r, func(other *snapshot) bool { return other.parent == s })
	})
}

// bucket holds the backups of all servers.
type bucket struct {
	fleets, dumps repository
	taken         uint64
	histories     uint32
}

// server is a whole simulated fleet, with the shop's data and a view of the bucket.
type server struct {
	*memory
	*bucket
	tables
	records
	dir string

	position           fleetbackup.Position
	lastOwn, restored  *snapshot // the fleet's newest snapshot, and the dump that was restored
	backsUp, off, gone bool
	strictHealth       bool                              // whether the shop fails its health check on an older schema
	restores           map[string]service.Rollout        // by environment
	asked              map[string]service.RestoreRequest // by environment
	deploying          int
}

func newServer(w *memory, b *bucket, dir string, visit func()) *server {
	s := &server{memory: w, bucket: b, dir: dir, restores: map[string]service.Rollout{}, asked: map[string]service.RestoreRequest{}}
	w.changed = func(what string) { s.follow(what); visit() }
	return s
}

// rent returns an empty server that can reach the same bucket.
func (s *server) rent(visit func()) *server {
	w := &memory{t: s.t, machines: map[string]*memoryMachine{}, members: map[string]bool{}, labels: map[string][]string{}, revoked: map[string]bool{}}
	w.wipe("a", "b", "c", "h")
	w.recovery, w.apps, w.savedApps = s.recovery, map[string]memoryApp{}, map[string]memoryApp{}
	w.writes, w.backedUp, w.broken = map[string]int{}, s.backedUp, map[string]bool{}
	rented := newServer(w, s.bucket, filepath.Join(s.t.TempDir(), "fleet"), visit)
	rented.strictHealth = s.strictHealth
	return rented
}

func (s *server) daemonRuns() bool {
	return !s.gone && !s.off && s.machines["a"].Runs(setup.DaemonUnit)
}

// serves reports whether a visitor gets an answer of the shop.
func (s *server) serves() bool {
	return !s.gone && !s.off && s.runs(shop) && s.runs(database) && s.apps[shop].maintenance == nil
}

func (s *server) installer() installer.Fleet {
	f := s.fleet(s.dir)
	f.Dial = func(folder setup.Fleet, hosts []string) (installer.API, error) {
		if _, err := s.dial(folder, hosts); err != nil {
			return nil, err
		}
		return s, nil
	}
	return f
}

// follow adds the effects of a change that the fleet in memory does not know.
func (s *server) follow(what string) {
	switch what {
	case "back up", "store folder", "snapshot":
		s.backsUp = true
		s.backUpFleet()
	case "back up " + database:
		s.dump()
	case "restore " + database:
		s.restored = s.dumps.find(s.asked[database].Snapshot)
		if s.restored == nil {
			s.restored = s.dumps.newest(func(d *snapshot) bool { return d.descendsFrom(s.lastDump) })
		}
		s.tables, s.lastDump = s.restored.tables, s.restored
		s.restores[database] = service.Rollout{Action: service.Restore, State: service.Live, Snapshot: s.restored.ID, RequestedAt: time.Now()}
	case "restore " + shop:
		s.version = s.versionOr(s.asked[shop].Version)
	case "deploy " + shop:
		s.version, s.schema = s.deploying, max(s.schema, s.deploying)
		s.migratedAt = time.Now()
	case "rollback " + shop:
		s.version = s.deploying
	case fmt.Sprint(machine.Uninstall, " h"):
		s.tables, s.restored = tables{}, nil
	}
}

func (s *server) versionOr(named string) int {
	if version, err := strconv.Atoi(named); err == nil {
		return version
	}
	return s.version
}

func (s *server) snapshotAfter(parent *snapshot) *snapshot {
	s.taken++
	s.position.Number = s.taken
	return &snapshot{FleetSnapshot: model.FleetSnapshot{ID: fmt.Sprintf("%08x", s.taken), Time: time.Now()}, Position: s.position, parent: parent}
}

func (s *server) backUpFleet() {
	taken := s.snapshotAfter(s.lastOwn)
	taken.records, taken.apps, taken.cluster, taken.backup, taken.folder = s.records, maps.Clone(s.apps), s.cluster, s.backup, s.folder
	s.fleets, s.lastOwn = append(s.fleets, taken), taken
}

func (s *server) dump() {
	taken := s.snapshotAfter(s.lastDump)
	taken.tables = tables{slices.Clip(s.orders), s.schema}
	s.dumps, s.lastDump = append(s.dumps, taken), taken
}

func (s *server) rivals() repository {
	return slices.DeleteFunc(s.fleets.heads(), func(head *snapshot) bool { return head == s.lastOwn })
}

func (s *server) FleetBackup(ctx context.Context) (model.FleetBackup, error) {
	state, err := s.memory.FleetBackup(ctx)
	if state.Snapshots = []model.FleetSnapshot{s.lastOwn.FleetSnapshot}; len(s.rivals()) > 0 {
		state.Fork = "another copy"
	}
	return state, err
}

func (s *server) Fetch(_ context.Context, _ setup.Recovery, id, _ string) (fetched fleetbackup.Snapshot, err error) {
	chosen, heads := s.fleets.find(id), s.fleets.heads()
	switch {
	case chosen == nil && len(heads) > 1:
		return fetched, fleetbackup.ErrForked
	case chosen == nil:
		chosen = heads[0]
	}
	fetched = fleetbackup.Snapshot{FleetSnapshot: chosen.FleetSnapshot, Position: chosen.Position, Folder: chosen.folder, Binary: os.DevNull}
	fetched.Raft, err = raftStateAt(fsm.LatestFeature())
	return fetched, err
}

func (s *server) Load(ctx context.Context, _ setup.Database, _ string, fetched fleetbackup.Snapshot) error {
	return s.change(ctx, "load", func() {
		from := s.fleets.find(fetched.ID)
		s.histories++
		s.position = fleetbackup.Position{Generation: uint64(s.histories) + 1, History: s.histories}
		s.hasData, s.backsUp, s.lastOwn, s.records = true, false, from, from.records
		s.apps, s.cluster, s.backup, s.folder = maps.Clone(from.apps), from.cluster, from.backup, from.folder
		clear(s.restores)
	})
}

func (s *server) Later(_ context.Context, _ setup.Recovery, p setup.Progress, _ string) (*model.FleetSnapshot, error) {
	own := s.fleets.find(p.Snapshot.ID)
	if later := s.fleets.newest(func(other *snapshot) bool { return other.History == own.History }); later != own {
		return &later.FleetSnapshot, nil
	}
	return nil, nil
}

func (s *server) Locate(_ context.Context, id, _ string) (fleetbackup.Position, error) {
	return s.fleets.find(id).Position, nil
}

func (s *server) SuccessorAt(_ context.Context, _ fsm.ClusterID, id string, _ fleetbackup.Position, _ string) (*fleetbackup.Successor, error) {
	final := s.fleets.find(id)
	if found := s.fleets.newest(func(other *snapshot) bool { return other.History != final.History && other.descendsFrom(final) }); found != nil {
		return &fleetbackup.Successor{Time: found.Time, Folder: found.folder}, nil
	}
	return nil, nil
}

func (s *server) complete(e service.Environment) service.Environment {
	switch e.Name {
	case database:
		e.Data.Backup = &service.BackupStatus{Last: &service.Snapshot{ID: s.lastDump.ID}}
	case shop:
		e.Hosts[0].Healthy = e.Hosts[0].Healthy && (!s.strictHealth || s.schema >= s.version)
	}
	return judged(e)
}

func (s *server) Environments(ctx context.Context) (service.EnvironmentList, error) {
	list, err := s.memory.Environments(ctx)
	for i, e := range list.Environments {
		list.Environments[i] = s.complete(e)
	}
	return list, err
}

func (s *server) Environment(_ context.Context, name string) (service.Environment, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.complete(s.describe(name))
	if name != shop || s.restored == nil || s.schema == s.version {
		return e, nil
	}
	e.Mismatch = &service.Mismatch{Data: database, Version: strconv.Itoa(s.version), Migration: strconv.Itoa(s.schema)}
	if m := e.Mismatch; s.schema < s.version {
		m.Behind, m.Fits, m.TakenBack = true, m.Migration, s.restored.Time.After(s.migratedAt)
	}
	return e, nil
}

func (s *server) RequestRollout(ctx context.Context, key, name string, action service.Action, in service.RolloutRequest) (service.Rollout, error) {
	if name == shop {
		s.mu.Lock()
		s.deploying = s.versionOr(in.Version)
		s.mu.Unlock()
	}
	return s.memory.RequestRollout(ctx, key, name, action, in)
}

func (s *server) RestoreEnvironment(ctx context.Context, key, name string, in service.RestoreRequest) (service.Rollout, error) {
	s.mu.Lock()
	s.asked[name] = in
	fails := name == shop && (!s.runs(database) || s.strictHealth && s.schema < s.versionOr(in.Version))
	s.mu.Unlock()
	if fails {
		return service.Rollout{ID: "broken"}, nil
	}
	return s.memory.RestoreEnvironment(ctx, key, name, in)
}

func (s *server) Rollouts(_ context.Context, name string, _ client.Page) (service.RolloutList, error) {
	return service.RolloutList{Rollouts: []service.Rollout{s.restores[name]}}, nil
}
