// This file adds environments with volumes to the simulated fleet. They run on the host "h", and write new data after every change to the fleet.

package installer_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// memoryApp is what the fleet's database knows about an environment.
type memoryApp struct {
	settings    service.Settings
	live        service.Rollout
	maintenance *service.Maintenance
}

// memoryApps holds the simulated environments. It is the zero value unless a test has called addApps.
type memoryApps struct {
	apps      map[string]memoryApp
	cluster   model.Maintenance
	writes    map[string]int // writes counts the writes in each environment's volumes. A missing entry means that the environment has lost its volumes.
	backedUp  map[string]int
	broken    map[string]bool // broken has the environments whose backups and restores fail.
	requests  int
	folder    []byte
	successor *fleetbackup.Successor

	blocked, crashing string // These name an environment that cannot reach one that it uses, and one whose worker keeps crashing.
	credentials       string // credentials is the output of credentials.sh.

	savedApps    map[string]memoryApp // savedApps and savedCluster are the contents of the simulated fleet's newest backup.
	savedCluster model.Maintenance
}

// addApps starts a shop with a database and a cache, and a blog that shares nothing with them. The cache has no backup.
func (w *memory) addApps() {
	w.memoryApps = memoryApps{apps: map[string]memoryApp{}, writes: map[string]int{}, backedUp: map[string]int{}, broken: map[string]bool{}}
	w.cluster.State = fsm.Normal
	for _, s := range []service.Settings{
		{Name: "shop/live", Domains: []string{"shop.example.org"}, Backup: &service.Backup{}, Uses: map[string]string{"db": "db/live", "cache": "cache/live"}},
		{Name: "blog/live", Domains: []string{"blog.example.org"}, Backup: &service.Backup{}},
		{Name: "db/live", Listen: "private:5432", Backup: &service.Backup{}},
		{Name: "cache/live", Listen: "private:6379"},
	} {
		w.apps[s.Name], w.writes[s.Name] = memoryApp{settings: s, live: service.Rollout{ID: "first", Action: service.Deploy}}, 1
	}
}

func (m *memoryApps) runs(name string) bool {
	return m.apps[name].live.Action != service.Stop && m.writes[name] > 0
}

// write simulates one write to the data of each running environment.
func (m *memoryApps) write() {
	for name := range m.apps {
		if m.runs(name) {
			m.writes[name]++
		}
	}
}

func (m *memoryApps) volumes() (out string) {
	for name := range m.writes {
		out += "files " + name + "\n"
	}
	return out
}

func (m *memoryApps) describe(name string) service.Environment {
	app := m.apps[name]
	_, hasData := m.writes[name]
	status := service.HostStatus{Name: "h", Present: true, Current: hasData, Healthy: m.runs(name)}
	for _, used := range app.settings.Uses {
		status.Healthy = status.Healthy && m.runs(used)
	}
	e := service.Environment{Name: name, Settings: app.settings, Live: &app.live, Hosts: []service.HostStatus{status}, Data: &service.Data{Home: "h"}}
	e.Maintenance = app.maintenance
	if name == m.blocked {
		e.Warnings = []service.HostWarning{{Uses: true, Text: "sudo ufw allow 6379"}}
	}
	if name == m.crashing {
		e.Hosts[0].Restarts = int(time.Now().Unix())
	}
	return judged(e)
}

// judged adds the health that a daemon would derive from the hosts.
func judged(e service.Environment) service.Environment {
	if e.Live == nil || e.Live.Action == service.Stop {
		return e
	}
	e.Health = &service.EnvironmentHealth{State: service.Healthy}
	notServing := func(h service.HostStatus) bool { return !h.Present || !h.Current || !h.Healthy }
	if len(e.Hosts) == 0 || slices.ContainsFunc(e.Hosts, notServing) {
		e.Health.State = service.Degraded
	}
	return e
}

func (m *memoryApps) list() (list []service.Environment) {
	for _, name := range slices.Sorted(maps.Keys(m.apps)) {
		list = append(list, m.describe(name))
	}
	return list
}

// changeApp applies a change to a simulated application. It fails while the cluster is in maintenance.
func (w *memory) changeApp(ctx context.Context, what, name string, do func(*memoryApp)) error {
	if now, _ := w.Maintenance(ctx); now.State != fsm.Normal {
		return &client.Error{Status: 409}
	}
	return w.change(ctx, what+" "+name, func() {
		app := w.apps[name]
		do(&app)
		w.apps[name] = app
	})
}

func (w *memory) Environment(_ context.Context, name string) (service.Environment, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.describe(name), nil
}

func (w *memory) RequestRollout(ctx context.Context, key, name string, action service.Action, _ service.RolloutRequest) (service.Rollout, error) {
	r := service.Rollout{ID: key, Action: action}
	return r, w.changeApp(ctx, string(action), name, func(app *memoryApp) { app.live = r })
}

func (w *memory) RestoreEnvironment(ctx context.Context, key, name string, _ service.RestoreRequest) (service.Rollout, error) {
	r := service.Rollout{ID: key, Action: service.Restore, State: service.Live, Snapshot: monday}
	if w.broken[name] {
		return service.Rollout{ID: "broken"}, nil
	}
	return r, w.changeApp(ctx, "restore", name, func(app *memoryApp) {
		if w.writes[name] > 0 {
			w.t.Errorf("%s was restored over %d writes", name, w.writes[name])
		}
		app.live, w.writes[name] = r, w.backedUp[name]
	})
}

const monday = "89abcdef of 1999-12-27 03:00:00 UTC, version 1"

func (w *memory) Rollouts(_ context.Context, name string, _ client.Page) (service.RolloutList, error) {
	return service.RolloutList{Rollouts: []service.Rollout{w.apps[name].live}}, nil
}

func (*memory) Rollout(_ context.Context, id string) (service.Rollout, error) {
	if id == "broken" {
		return service.Rollout{Action: service.Restore, State: service.Reverted, Reason: "the bucket does not answer"}, nil
	}
	return service.Rollout{ID: id, State: service.Live}, nil
}

func (w *memory) SetHome(ctx context.Context, name string, _ service.HomeRequest) (service.Environment, error) {
	return service.Environment{}, w.changeApp(ctx, "empty", name, func(*memoryApp) { w.writes[name] = max(w.writes[name], 1) })
}

func (w *memory) BeginEnvironmentMaintenance(ctx context.Context, name string, in service.MaintenanceRequest) (service.Environment, error) {
	return service.Environment{}, w.changeApp(ctx, "close", name, func(app *memoryApp) {
		app.maintenance = &service.Maintenance{Since: time.Now(), Reason: in.Reason, MovesFleet: in.MovesFleet}
	})
}

func (w *memory) EndEnvironmentMaintenance(ctx context.Context, name string) (service.Environment, error) {
	return service.Environment{}, w.changeApp(ctx, "open", name, func(app *memoryApp) { app.maintenance = nil })
}

func (w *memory) RunTask(ctx context.Context, _, name, _ string) (service.Command, error) {
	if w.broken[name] {
		return service.Command{}, nil
	}
	return service.Command{}, w.changeApp(ctx, "back up", name, func(*memoryApp) { w.backedUp[name] = w.writes[name] })
}

func (w *memory) Command(_ context.Context, name, _ string) (service.Command, error) {
	if w.broken[name] {
		return service.Command{State: service.CommandFailed, Reason: "the bucket does not answer"}, nil
	}
	return service.Command{State: service.CommandSucceeded}, nil
}

func (*memory) Commands(context.Context, string, string, client.Page) (service.CommandList, error) {
	return service.CommandList{}, nil
}

func (w *memory) Maintenance(context.Context) (model.Maintenance, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cluster, nil
}

func (w *memory) SetMaintenance(ctx context.Context, in model.MaintenanceRequest) (model.MaintenanceChange, error) {
	return model.MaintenanceChange{}, w.change(ctx, fmt.Sprint("cluster ", in.State), func() { w.cluster = model.Maintenance{State: in.State, Since: time.Now(), Reason: in.Reason} })
}

func (w *memory) StoreFolder(ctx context.Context, in model.FolderArchive) (model.FleetBackup, error) {
	return w.backup, w.change(ctx, "store folder", func() { w.backup.FolderDigest, w.folder = in.Digest, in.Content })
}

func (w *memory) RequestFleetBackup(ctx context.Context, _ model.FleetBackupRequest) (model.FleetBackup, error) {
	err := w.change(ctx, "snapshot", func() {
		if w.requests++; w.folder != nil {
			w.snapshot = w.folder
		}
		w.savedApps, w.savedCluster = maps.Clone(w.apps), w.cluster
		w.backup.Snapshots = []model.FleetSnapshot{{ID: fmt.Sprint("snapshot", w.requests)}}
	})
	return w.backup, err
}

func (*memory) Locate(context.Context, string, string) (fleetbackup.Position, error) {
	return fleetbackup.Position{Generation: 1, Number: 1}, nil
}

func (w *memory) SuccessorAt(_ context.Context, _ fsm.ClusterID, _ string, at fleetbackup.Position, _ string) (*fleetbackup.Successor, error) {
	require.NotZero(w.t, at, "the new server may have deleted the final snapshot")
	return w.successor, nil
}
