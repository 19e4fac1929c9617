// This file tests the planner's decisions about backups, homes and addresses.

package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// newUserPlanner returns a planner for an environment that uses the database db/production. The live
// rollout connects to it at 10.0.0.1:5432, but the database now listens on the given address.
func newUserPlanner(listen string) *planner {
	p := newTestPlanner()
	p.Served, p.Newest, p.Live.FinishedAt, p.Live.Policy.Watch = p.Live, p.Live, &noon, new(model.Duration(time.Minute))
	p.Live.Revision.Uses, p.Live.Progress.Addresses = map[string]string{"db": "db/production"}, map[string]string{"db": "10.0.0.1:5432"}
	p.snapshot.Used = []record.UsedEnvironment{{Name: "db/production", Home: "other", Listen: listen}}
	return p
}

func TestAddressChangeDoesNotCutThePostDeploymentWatchShort(t *testing.T) {
	p := newUserPlanner("10.0.0.2:5432")
	_, due := p.AddressRestart()
	require.False(t, due)
	order := record.Order{Wanted: p.Step().Orders[0].Wanted}
	sent := order.Wire(map[string]record.OrderedRollout{"old": {Revision: &p.Live.Revision}})
	require.Equal(t, map[string]string{"db": "10.0.0.2:5432"}, sent.Live.Instance.Revision.Addresses)

	p.Orders["web1"], p.snapshot.Now = order, noon.Add(time.Minute)
	_, due = p.AddressRestart()
	require.True(t, due)
	require.Equal(t, order.Wanted, p.Step().Orders[0].Wanted, "the host does not go back to the old address meanwhile")
}

func TestUnsafeDeploymentsRestoresAndMovesAreRefused(t *testing.T) {
	restore := func(p *planner, r *record.Rollout) {
		r.Action, r.Restore = model.Restore, &record.Restore{Action: model.Restore, To: "web2", Live: "old", Generation: testGeneration}
	}
	for name, c := range map[string]struct {
		listen string
		change func(*planner, *record.Rollout)
		want   string
	}{
		"a deployment while the used host is gone": {"private:5432", func(*planner, *record.Rollout) {}, "refused uses.db"},
		"a restore while the used host is gone":    {"private:5432", restore, "running"},
		"an address that is local to another host": {model.LocalAddress + ":5432", func(*planner, *record.Rollout) {}, "refused web1 cannot reach"},
		"a restore after another rollout": {"10.0.0.2:5432", func(p *planner, r *record.Rollout) {
			restore(p, r)
			p.LiveID = "newer"
		}, "refused another rollout"},
		"a restore after the fleet's own restart": {"10.0.0.2:5432", func(p *planner, r *record.Rollout) {
			restore(p, r)
			p.LiveID, p.Live.RequestedBy, p.Live.Progress.Prior = "newer", record.ByAddress, "old"
		}, "running"},
		"a move from a home without labels": {"10.0.0.2:5432", func(p *planner, r *record.Rollout) {
			restore(p, r)
			r.Action, r.Restore.Action, p.Home.Host, p.snapshot.Hosts[0].Labels = model.Move, model.Move, "web1", nil
		}, "give them back, and then move: forgeyard host label web1 web"},
		"a rollback to a version with a secret of the backup": {"10.0.0.2:5432", func(p *planner, r *record.Rollout) {
			r.Action, r.Revision.Service.Secrets = model.Rollback, []string{"AWS_SECRET_ACCESS_KEY"}
			p.Settings.Backup = &model.Backup{Secrets: r.Revision.Service.Secrets}
		}, "refused version v2: secrets[0]"},
	} {
		p := newUserPlanner(c.listen)
		r := p.request("request", model.Deploy)
		r.Revision.Uses = p.Live.Revision.Uses
		c.change(p, r)
		p.step()
		require.Contains(t, string(r.State)+" "+r.Progress.Reason, c.want, name)
	}
}

func TestMoveFailsBeforeStoppingTheServiceIfTheVolumesDoNotFit(t *testing.T) {
	for free, want := range map[int64]model.Phase{1 << 30: model.Revert, 3 << 30: model.Handover} {
		p := newTestPlanner()
		r := p.startIn(model.Copy)
		r.Action, r.Restore = model.Move, &record.Restore{To: "web2"}
		r.Progress.Hosts, r.Progress.OldHome, r.Progress.OldHomeStep = []string{"web2"}, "web1", wire.Copied
		p.hosts["web2"] = model.Host{Present: true, Disks: []model.Disk{{Free: free, Size: 4 << 30}}}
		p.changeReport("web1", func(report *wire.Report) {
			report.Handover = &wire.HandoverReport{Rollout: r.ID, Step: wire.Copied, Bytes: 2 << 30}
		})
		p.obey(r)
		p.step()
		require.Equal(t, want, r.Progress.Phase, r.Progress.Reason)
	}
}

func TestRolloutKeepsTheLogOfAFailedDumpImport(t *testing.T) {
	p := newTestPlanner()
	r := p.startIn(model.Apply)
	p.Reports["web1"] = wire.Report{Rollout: r.ID, Failure: "load: exit status 3", Blameless: true, Log: []string{"no such role"}}
	p.step()
	require.Equal(t, []string{"no such role"}, r.Progress.Log)
}

func TestBackedUpEnvironmentUsesItsOnlyHostAsItsHome(t *testing.T) {
	p := newTestPlanner()
	p.Served, p.Settings.Backup = p.Live, &model.Backup{}
	require.False(t, p.Step().HomeChanged, "three hosts have volumes")
	p.snapshot.Hosts = p.snapshot.Hosts[:1]
	require.Equal(t, "web1", p.Step().After.Home.Host)
}

func TestNewCopyWithoutVolumesKeepsItsHomeBesideItsDatabase(t *testing.T) {
	for copyOf, want := range map[string]string{"": "", "shop/production": "web1"} {
		p := newUserPlanner("10.0.0.2:5432")
		p.Live, p.Served, p.Newest, p.Home.Host = nil, nil, nil, "web1"
		p.Settings.CopyOf, p.Settings.Uses = copyOf, map[string]string{"db": "db/production"}
		p.request("first", model.Deploy)
		require.Equal(t, want, p.Step().After.Home.Host, "copy of %q", copyOf)
	}
}

func TestBackupWarningsPersistUntilTheyAreAccepted(t *testing.T) {
	p := newTaskPlanner(noon.Add(time.Hour))
	p.Settings.Backup = &model.Backup{}
	after := func(result wire.BackupResult) wire.Doubts {
		p.Commands = nil
		p.addStart(model.CommandRunning).Task = model.BackupTask
		p.Reports["web1"] = wire.Report{Commands: []wire.CommandReport{{ID: "start", State: model.CommandFailed, Backup: &result}}}
		return p.CommandChanges().Backup.Doubts
	}
	good, small := model.Snapshot{ID: "good", Bytes: 1 << 20}, model.Snapshot{ID: "small", Bytes: 1}
	require.Equal(t, wire.Doubts{Sound: good}, after(wire.BackupResult{Taken: good}))
	require.Equal(t, wire.Doubts{Sound: good}, after(wire.BackupResult{Taken: model.Snapshot{ID: "all"}, Oversized: true}))
	require.Equal(t, wire.Doubts{Sound: good, Damage: "errors"}, after(wire.BackupResult{Checked: true, Damage: "errors"}))
	after(wire.BackupResult{Taken: small, Shrunk: "smaller"})
	after(wire.BackupResult{Checked: true})
	require.Equal(t, wire.Doubts{Sound: good, Shrunk: "smaller"}, after(wire.BackupResult{Taken: small}))
	p.Commands = nil
	p.addStart(model.CommandWaiting).Task = model.BackupAcceptTask
	require.Equal(t, wire.Doubts{Sound: model.Snapshot{ID: small.ID}}, p.CommandChanges().Backup.Doubts,
		"the next backup may have any size")
	empty := model.Snapshot{ID: "empty"}
	after(wire.BackupResult{Taken: empty, Shrunk: "as 0.10.0 warns of a small snapshot"})
	require.Equal(t, wire.Doubts{Sound: empty}, after(wire.BackupResult{Taken: empty}))
}

func TestHungBackupBecomesOverdueDespiteHostClockSkew(t *testing.T) {
	p := newTaskPlanner(noon)
	p.Settings.Backup = &model.Backup{Cron: hourly}
	p.LastBackup = record.LastBackup{Taken: model.Snapshot{ID: "last", Time: noon.AddDate(1, 0, 0)}, At: noon.Add(-time.Hour), Took: 10 * time.Minute}
	p.addStart(model.CommandRunning).Task = model.BackupTask
	require.Empty(t, p.BackupOverdue(noon.Add(79*time.Minute)))
	require.NotEmpty(t, p.BackupOverdue(noon.Add(80*time.Minute)))
}

func TestDatabaseNeverStartsOnASecondHost(t *testing.T) {
	database := model.Service{Protocol: model.ProtocolTCP, Volumes: map[string]string{"rows": "rows"}}
	isNew := func(p *planner) { p.Live, p.Served, p.LiveID, p.Reports = nil, nil, "", nil }
	for name, c := range map[string]struct {
		change      func(*planner)
		home, hosts string
		refusal     string
	}{
		"a new one": {change: isNew, home: "web1", hosts: "web1"},
		"a new one with a backup": {
			change: func(p *planner) { isNew(p); p.Settings.Backup = &model.Backup{} }, home: "web1", hosts: "web1",
		},
		"the first host is absent": {
			change: func(p *planner) { isNew(p); p.snapshot.Hosts[0].Present = false }, home: "web2", hosts: "web2",
		},
		"the user has chosen": {
			change: func(p *planner) { isNew(p); p.Home.Host = "web3" }, home: "web3", hosts: "web3",
		},
		"one host has run a version without volumes": {
			change: func(p *planner) { delete(p.Reports, "web1"); delete(p.Reports, "web3") },
			home:   "web2", hosts: "web2",
		},
		"home: false": {
			change: func(p *planner) { isNew(p); p.Settings.Home = new(false) }, hosts: "web1 web2 web3",
		},
		"three copies exist already": {
			change: func(p *planner) { p.Live.Revision.Service = database }, hosts: "web1 web2 web3",
		},
		"three hosts run a version without volumes": {
			change: func(*planner) {}, refusal: "forgeyard env home shop/production HOST",
		},
		"the request is refused": {
			change:  func(p *planner) { isNew(p); p.Waiting[0].Revision.Uses = map[string]string{"db": "db/gone"} },
			refusal: "there is no environment db/gone",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPlanner()
			p.Served = p.Live
			r := p.request("first", model.Deploy)
			r.Revision.Service = database
			c.change(p)
			step := p.Step()
			require.Contains(t, step.Rollouts[0].Progress.Reason, c.refusal)
			require.Equal(t, c.hosts, strings.Join(step.Rollouts[0].Progress.Hosts, " "), step.Rollouts[0].Progress)
			require.Equal(t, c.home, step.After.Home.Host)
		})
	}
}
