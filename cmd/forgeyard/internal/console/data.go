// This file loads the tab that shows an environment's data, and that of the environments which it depends on.

package console

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// dataStore is an environment that holds data of the shown one.
type dataStore struct {
	model.Environment
	Own       bool   // whether it is the shown environment
	UsedAs    string // its key under `uses`
	Hidden    bool   // whether it cannot be read, so that only its name is known
	Database  bool
	Snapshots []snapshotRow
	Older     int // the number of snapshots that are not listed

	Copy      string // the environment into which its past can be restored
	HasCopy   bool   // whether Copy exists
	Discarded []model.Snapshot
}

type snapshotRow struct {
	model.Snapshot
	Reason string
}

// Task returns the status of one of the store's tasks, or nil.
func (s dataStore) Task(name string) *model.TaskStatus {
	if i := slices.IndexFunc(s.Tasks, func(t model.TaskStatus) bool { return t.Name == name }); i >= 0 {
		return &s.Tasks[i]
	}
	return nil
}

// stores returns those environments that have data, among e, those that it uses, and those that it backs up before a
// migration.
func (v *visit) stores(e model.Environment) []dataStore {
	stores := []dataStore{{Environment: e, Own: true}}
	add := func(name, usedAs string) {
		if slices.ContainsFunc(stores, func(s dataStore) bool { return s.Name == name }) {
			return
		}
		s := dataStore{Environment: readAllowed(v, with(v.console.api.Environment, name)), UsedAs: usedAs}
		s.Hidden, s.Name = s.Name == "", name
		stores = append(stores, s)
	}
	for _, key := range slices.Sorted(maps.Keys(e.Settings.Uses)) {
		add(e.Settings.Uses[key], key)
	}
	for _, b := range e.Settings.Rollout.Backups() {
		add(b.Environment, "")
	}
	return slices.DeleteFunc(stores, func(s dataStore) bool {
		return !s.Hidden && (s.Data == nil || s.Data.Backup == nil && len(s.Data.Volumes)+len(s.Data.SetAside) == 0)
	})
}

// backupsRead is how many backups and rollouts are searched for the reason of a snapshot.
const backupsRead = 100

func (p *environmentPage) loadData(v *visit) {
	api := v.console.api
	p.Stores = v.stores(p.Environment)
	if len(p.BackupsFirst) > 0 {
		p.loadMigrations(v)
	}
	all := readAllowed(v, api.Environments).Environments
	migrations, discarded := v.migrationSnapshots(p.Stores, all)
	for i := range p.Stores {
		s := &p.Stores[i]
		if s.Database = v.isDatabase(s.Environment); s.Hidden || s.Data.Backup == nil {
			continue
		}
		list := readWith(v, api.BackupSnapshots, s.Name)
		backups := read(v, func(ctx context.Context) (model.CommandList, error) {
			return api.Commands(ctx, s.Name, model.BackupTask, client.Page{Limit: backupsRead})
		}).Commands
		s.Older = list.Older
		for snapshot, isInterim := range list.All() {
			reason := "after a change"
			if !isInterim {
				reason = snapshotReason(snapshot, migrations[s.Name+" "+snapshot.ID], backups)
			}
			s.Snapshots = append(s.Snapshots, snapshotRow{Snapshot: snapshot, Reason: reason})
		}
		s.findCopy(all)
		s.listDiscarded(discarded, v.console.cfg.Now())
	}
}

// migrationSnapshots names the version whose migration has followed a snapshot of one of the stores. The key is the
// store's name, a space, and the snapshot's id. It also returns what the undos of those migrations have discarded.
func (v *visit) migrationSnapshots(
	stores []dataStore, all []model.Environment,
) (versions map[string]string, discarded []model.Discarded) {
	isShown := func(name string) bool {
		return slices.ContainsFunc(stores, func(s dataStore) bool { return s.Name == name })
	}
	versions = map[string]string{}
	for _, e := range all {
		if !slices.ContainsFunc(e.BackupsFirst, isShown) {
			continue
		}
		rollouts := v.rollouts(e.Name, client.Page{Limit: backupsRead}).Rollouts
		for _, plan := range v.undosAmong(e.Name, rollouts) {
			discarded = append(discarded, plan.Discarded...)
		}
		for _, r := range rollouts {
			for _, b := range r.Backups {
				if r.Action == model.Deploy {
					versions[b.Environment+" "+b.Snapshot] = v.versionName(e.Name, b.Version).String()
				}
			}
		}
	}
	return versions, discarded
}

// snapshotReason says why a snapshot was taken, or returns "" if that is no longer recorded. migration names the
// version whose migration has followed it, if one has.
func snapshotReason(s model.Snapshot, migration string, backups []model.Command) string {
	switch {
	case s.DiscardedBy != "":
		return "the data that an undo or a restore has discarded"
	case migration != "":
		return "before the migration of " + migration
	}
	// A snapshot has the time of its host, and a command that of the database, so the nearest command counts.
	reason, nearest := "", 30*time.Second
	for _, c := range backups {
		if c.StartedAt == nil || c.FinishedAt == nil {
			continue
		}
		if distance := max(0, c.StartedAt.Sub(s.Time), s.Time.Sub(*c.FinishedAt)); distance < nearest {
			reason, nearest = "requested by "+access.Person(c.RequestedBy), distance
			if c.DueAt != nil {
				reason = "scheduled"
			}
		}
	}
	return reason
}

// protocolCache remembers the protocol of each environment's live revision. Only the plan of a rollout reports it,
// which is too costly for every refresh of a page.
type protocolCache struct {
	mu    sync.Mutex
	known map[string]revisionProtocol // by environment
}

type revisionProtocol struct {
	revision string
	protocol model.Protocol
}

func (c *protocolCache) get(environment string) revisionProtocol {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known[environment]
}

func (c *protocolCache) set(environment string, p revisionProtocol) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known == nil {
		c.known = map[string]revisionProtocol{}
	}
	c.known[environment] = p
}

// isDatabase reports whether an environment runs a tcp service with volumes. It returns false if that is unknown.
func (v *visit) isDatabase(e model.Environment) bool {
	if !serves(e) || len(e.Settings.Domains) > 0 || e.Data == nil || len(e.Data.Volumes) == 0 {
		return false
	}
	known := v.console.protocols.get(e.Name)
	if known.revision != e.Live.Revision {
		ctx, cancel := context.WithTimeout(v.request.Context(), readTimeout)
		defer cancel()
		plan, err := v.console.api.PlanRollout(ctx, e.Name, model.RolloutRequest{Version: e.Live.Version})
		if err != nil {
			return known.protocol == model.ProtocolTCP
		}
		known = revisionProtocol{revision: e.Live.Revision, protocol: plan.Protocol}
		v.console.protocols.set(e.Name, known)
	}
	return known.protocol == model.ProtocolTCP
}
