// This file simulates a fleet in memory, with machines, daemons, a database and a repository. Only the folder is real.
// testkit/suites/install runs the real ones.

package installer_test

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

type memoryMachine struct {
	machine.State
	starts  int
	volumes string // the output of volumes.sh
	power
}

func (m *memoryMachine) name() string { return strings.Split(m.Owner, " ")[0] }

// memory is a simulated fleet that implements all that the installer needs from outside.
type memory struct {
	installer.API // The embedded API is nil, and only satisfies the interface for the methods that no test calls.
	t             *testing.T

	mu       sync.Mutex
	machines map[string]*memoryMachine
	members  map[string]bool // the machines that the simulated database lists as having joined
	hasData  bool
	labels   map[string][]string
	revoked  map[string]bool
	backup   model.FleetBackup
	snapshot []byte // the archive of the fleet's folder
	recovery setup.Recovery

	later         *model.FleetSnapshot // later is what the old fleet has taken after the first snapshot.
	newerSnapshot []byte               // newerSnapshot is the fleet folder's archive in a later backup. It is returned only if that backup is requested by id.

	off       map[string]*memoryMachine // the machines that are powered off, but still known to the daemons
	oneServer bool                      // oneServer makes `cluster whatif` answer as for a fleet with one voter and no PostgreSQL standby.
	// predict, if set, changes the answer of `cluster whatif`.
	predict func(lose []string, e *diagnosis.Effects)
	rollout time.Time // rollout is when the running rollout finishes.

	undrainErr error // the answer to every request to undrain an agent

	memoryApps

	said  string         // said has the notes and questions of all commands.
	above fsm.Generation // above is the generation that the last restore had to exceed.

	changes     []string
	interruptAt int    // the number of the change after which the command is interrupted
	countFrom   string // if set, the name of the change that interruptAt counts as number 1
	interrupt   context.CancelFunc
	changed     func(what string) // changed, if set, is called after each change, with mu held.
}

// newMemory returns empty in-memory machines and a fleet folder. The folder lists the daemons "a", "b" and "c", an agent on "a", and the host "h".
func newMemory(t *testing.T) (w *memory, dir string) {
	w = &memory{t: t, machines: map[string]*memoryMachine{}, members: map[string]bool{}, labels: map[string][]string{}, revoked: map[string]bool{}}
	w.wipe("a", "b", "c", "h", "spare")
	dir = filepath.Join(t.TempDir(), "fleet")
	ca, err := pki.NewAuthority(filepath.Join(dir, "pki"), pki.AuthorityOptions{})
	require.NoError(t, err)
	_, err = setup.Database{Admin: "postgres://db", Name: "shop"}.SQL(dir)
	require.NoError(t, err)
	fleet := setup.Fleet{Dir: dir, Hosts: []string{"a", "b", "c"}, Agents: []string{"a"}, DeployHosts: []string{"h"}}
	fleet, err = setup.Init{Fleet: fleet, Name: "shop", Binary: os.DevNull, CAS: "file:///store"}.WriteFiles(ca, true)
	require.NoError(t, err)
	require.NoError(t, fleet.Tickets().Refound())
	return w, dir
}

func (w *memory) wipe(hosts ...string) {
	for _, host := range hosts {
		w.machines[host] = &memoryMachine{State: machine.State{Files: setup.Digests{}, Units: map[setup.Unit]machine.Process{}}}
	}
}

func (w *memory) fleet(dir string) installer.Fleet {
	return installer.Fleet{
		Folder: setup.Fleet{Dir: dir}, Machines: w, Dial: w.dial, Show: func(string) {},
		LookupHost: func(_ context.Context, host string) ([]string, error) {
			return []string{fmt.Sprint("192.0.2.", host[0])}, nil
		},
		Note: func(format string, args ...any) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.said += fmt.Sprintf(format+"\n", args...)
		},
	}
}

func (w *memory) open(dir string) apply.Command {
	fleet := w.fleet(dir)
	folder, err := setup.Open(dir)
	require.NoError(w.t, err)
	fleet.Folder = folder
	return apply.Command{Fleet: fleet, Database: w}
}

// change applies one change to the simulated fleet, unless ctx is cancelled. If the test interrupts
// the installer at this change (interruptAt), the change takes effect but its response is lost.
func (w *memory) change(ctx context.Context, what string, do func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() == nil {
		do()
		if w.write(); w.changed != nil {
			w.changed(what)
		}
		w.changes = append(w.changes, what)
		if first := slices.Index(w.changes, w.countFrom); w.interruptAt > 0 && len(w.changes)-max(first, 0) == w.interruptAt && (first >= 0 || w.countFrom == "") {
			w.interrupt()
		}
	}
	return ctx.Err()
}

var errNoRoute = errors.New("no route to host")

func (w *memory) Lock(context.Context, string) (func(), error) { return func() {}, nil }

func (w *memory) Inspect(_ context.Context, host string, _ []string) (machine.State, error) {
	if w.machines[host] == nil || !w.machines[host].answers() {
		return machine.State{}, errNoRoute
	}
	s := w.machines[host].State
	s.Files, s.Recorded, s.Units = maps.Clone(s.Files), maps.Clone(s.Files), maps.Clone(s.Units)
	return s, nil
}

func (w *memory) Run(ctx context.Context, host string, script machine.Script, input io.Reader, args ...string) ([]byte, error) {
	m := w.machines[host]
	switch {
	case m == nil || !m.answers():
		return nil, errNoRoute
	case script == machine.Keeper:
		return []byte("current"), nil
	case script == machine.Addresses:
		return []byte("2: eth0    inet 10.79.0.4/24 brd 10.79.0.255 scope global eth0\n"), nil
	case script == machine.Watch:
		return nil, nil
	case script == machine.Ready && m.since(m.readyTime):
		return []byte("Welcome!\nHTTP/1.0 200 OK\r\n"), nil
	case script == machine.Ready:
		return []byte("HTTP/1.0 503 Service Unavailable\r\n"), nil
	case script == machine.Credentials:
		return []byte(w.credentials), nil
	case script == machine.Volumes && w.apps != nil:
		return []byte(w.memoryApps.volumes()), nil
	case script == machine.Volumes:
		return []byte(m.volumes), nil
	case script == machine.Probe: // A fake binary contains just its version description, so echo it.
		return io.ReadAll(input)
	}
	return nil, w.change(ctx, fmt.Sprint(script, " ", host), func() {
		switch script {
		case machine.Install:
			w.install(host, input)
		case machine.Record:
			m.Version = setup.ParseVersion(args[0])
		case machine.Restart:
			m.Units[setup.Unit(args[0])] = machine.Process{}
			m.starts++
		case machine.Stop:
			delete(m.Units, setup.Unit(args[0]))
		case machine.Standby:
			delete(m.Units, setup.DaemonUnit)
			if m.Standby = args[0] == "on"; !m.Standby {
				m.Units[setup.DaemonUnit] = machine.Process{}
			}
		case machine.Switch:
			m.Image = args[0]
		case machine.Uninstall:
			if args[0] == "--again" {
				w.wipe(host)
			}
			if args[0] == "--again" && host == "h" {
				clear(w.writes)
			}
		case machine.Reboot:
			w.reboot(m)
		case machine.SetAside:
			m.Member = false
			delete(m.Files, plan.NodeKeyPath)
		}
	})
}

// install simulates install.sh on an in-memory machine. It reads a tar archive, and carries out the manifest in that archive.
func (w *memory) install(host string, folder io.Reader) {
	m, files, archive := w.machines[host], map[string][]byte{}, tar.NewReader(folder)
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		files[header.Name], _ = io.ReadAll(archive)
	}
	m.Owner = strings.TrimSpace(string(files["owner"]))
	m.Image = setup.Digest(nil)
	running := maps.Clone(m.Units)
	for line := range strings.Lines(string(files["manifest"])) {
		words := strings.Fields(line)
		unit, digest, path := setup.Unit(words[2]), setup.Digest(files[words[3]]), words[4]
		if _, runs := running[unit]; unit != setup.NoUnit && (!runs || m.Files[path] != digest) {
			m.Units[unit] = machine.Process{Outdated: runs}
		}
		m.Files[path] = digest
	}
	if node := machine.NodeOf(files["daemon/node.crt"]); node != "" {
		require.True(w.t, !m.Member || m.Node == node, "%s has the state of another node", host)
		require.True(w.t, w.hasData, "%s has started on an empty database", host)
		m.Node, m.Member = node, true
		w.members[host] = true
	}
}

func (w *memory) dial(_ setup.Fleet, hosts []string) (installer.API, error) {
	if !slices.ContainsFunc(hosts, func(host string) bool { return w.machines[host] != nil && w.machines[host].Runs(setup.DaemonUnit) }) {
		return nil, errNoRoute
	}
	return w, nil
}

func (*memory) Close() {}

func (*memory) Ready(context.Context) (text client.Text, _ error) { return text, nil }

func (w *memory) Versions(context.Context) (model.Versions, error) {
	return model.Versions{Active: fsm.LatestFeature()}, nil
}

// raftStateAt returns the Raft snapshot of a cluster in which a feature version is active.
func raftStateAt(feature fsm.FeatureVersion) ([]byte, error) {
	founder := fsm.Member{
		Node: fsm.NodeID{1}, Incarnation: fsm.IncarnationID{1}, Name: "a", Role: fsm.Voter, State: fsm.Active,
		Protocol: fsm.VersionRange{Min: 1, Max: uint32(feature)},
	}
	commands := []fsm.Command{fsm.InitCluster{ClusterID: fsm.ClusterID{1}, Name: "forgeyard", Founder: founder}}
	for f := range feature {
		commands = append(commands, fsm.ActivateFeature{Expected: f, Feature: f + 1})
	}
	state := fsm.NewState()
	for i, c := range commands {
		proposal := fsm.Proposal{Request: fsm.RequestID{byte(i + 1)}, Command: c}
		if _, err := state.Apply(uint64(i+1), 1, proposal); err != nil {
			return nil, err
		}
	}
	return state.EncodeSnapshot()
}

func (w *memory) Members(context.Context) (list health.MemberList, err error) {
	for host, m := range w.machines {
		if m.Member {
			var row health.MemberRow
			row.Role, row.Health, row.Leader = fsm.Voter, health.MemberHealthy, host == "a"
			if !m.answers() {
				row.Health = health.MemberUnreachable
			}
			row.Incarnation[0] = byte(m.starts + 1)
			row.Node, err = fsm.ParseNodeID(m.Node)
			list.Members = append(list.Members, row)
		}
	}
	return list, err
}

func (w *memory) Agent(_ context.Context, id string) (agent runs.AgentDocument, _ error) {
	for _, m := range w.machines {
		if m.name() == strings.TrimSuffix(id, "-trusted") {
			agent.Node, agent.Session, agent.Trusted = "node", fmt.Sprint(m.starts), true
		}
	}
	return agent, nil
}

func (w *memory) DrainAgent(ctx context.Context, id string, _ runs.AgentRequest) (runs.AgentDocument, error) {
	return runs.AgentDocument{}, w.change(ctx, "drain "+id, func() {})
}

func (w *memory) UndrainAgent(context.Context, string, runs.AgentRequest) (runs.AgentDocument, error) {
	return runs.AgentDocument{}, w.undrainErr
}

func (*memory) RemoveAgent(context.Context, string, runs.AgentRequest) (runs.AgentDocument, error) {
	return runs.AgentDocument{}, nil
}

func (w *memory) Hosts(context.Context) (list service.HostList, _ error) {
	for _, m := range w.machines {
		list.Hosts = append(list.Hosts, service.Host{Name: m.name(), Present: m.Runs(setup.LinkUnit) && m.answers(), LastSeen: new(time.Now())})
	}
	for name := range w.off {
		list.Hosts = append(list.Hosts, service.Host{Name: name, LastSeen: new(time.Now())})
	}
	for name, labels := range w.labels {
		list.Hosts = append(list.Hosts, service.Host{Name: name, Labels: labels})
	}
	return list, nil
}

func (w *memory) LabelHost(ctx context.Context, name string, in service.LabelRequest) (service.Host, error) {
	return service.Host{}, w.change(ctx, "label "+name, func() { w.labels[name] = in.Add })
}

func (w *memory) RemoveHost(ctx context.Context, name string) (service.Host, error) {
	return service.Host{}, w.change(ctx, "unlist "+name, func() { delete(w.labels, name) })
}

func (w *memory) Revoke(ctx context.Context, in model.RevokeRequest) (model.Revoked, error) {
	return model.Revoked{}, w.change(ctx, "revoke "+in.Holder, func() { w.revoked[in.Holder] = true })
}

func (w *memory) Environments(context.Context) (service.EnvironmentList, error) {
	if w.apps != nil {
		return service.EnvironmentList{Environments: w.list()}, nil
	}
	e := service.Environment{Name: "shop/production", Data: &service.Data{Home: "h"}, Settings: service.Settings{Backup: &service.Backup{}}}
	list := append(w.site(), e)
	for i, e := range list {
		if e.Health == nil {
			list[i] = judged(e)
		}
	}
	return service.EnvironmentList{Environments: list}, nil
}

func (*memory) LostReleases(context.Context) (model.LostReleases, error) {
	return model.LostReleases{}, nil
}

func (w *memory) FleetBackup(context.Context) (model.FleetBackup, error) {
	state := w.backup
	state.PostgreSQL = 17
	return state, nil
}

func (w *memory) SetUpFleetBackup(ctx context.Context, in model.FleetBackupSettings) (model.FleetBackup, error) {
	return w.backup, w.change(ctx, "back up", func() {
		w.backup = model.FleetBackup{Repository: in.Repository, FolderDigest: in.Folder.Digest}
		if w.folder = in.Folder.Content; w.snapshot == nil {
			w.snapshot = in.Folder.Content
		}
	})
}

func (w *memory) Admissions(context.Context, setup.Tickets) (map[string]setup.Admission, error) {
	admissions := map[string]setup.Admission{"a": setup.Founds, "b": setup.Joins, "c": setup.Joins}
	maps.DeleteFunc(admissions, func(host string, _ setup.Admission) bool { return w.members[host] })
	return admissions, nil
}

func (w *memory) ConnectionNotes(context.Context, setup.Fleet) []string { return nil }

func (w *memory) WriteTickets(ctx context.Context, t setup.Tickets) error {
	if t.Restoring != nil {
		w.above = t.Restoring.Above
	}
	return w.change(ctx, "tickets", func() { w.hasData = w.hasData || t.Restoring == nil })
}

func (w *memory) Redirect(_ context.Context, _ setup.Database, _ string, accept func(setup.Target) error) error {
	if w.hasData {
		return accept(setup.Target{Name: "shop", Tables: 1})
	}
	return accept(setup.Target{Name: "shop"})
}

func (w *memory) Load(ctx context.Context, _ setup.Database, _ string, _ fleetbackup.Snapshot) error {
	return w.change(ctx, "load", func() { w.hasData = true })
}

func (w *memory) Rename(ctx context.Context, _ setup.Database, _, to string) error {
	return w.change(ctx, "rename to "+to, func() {
		w.hasData, w.apps, w.cluster = false, maps.Clone(w.savedApps), w.savedCluster
		clear(w.members)
	})
}

func (*memory) Rehearse(context.Context, setup.Database, string, fleetbackup.Snapshot) error {
	return nil
}

const newerID = "4567cdef"

func (w *memory) Fetch(_ context.Context, r setup.Recovery, id, _ string) (s fleetbackup.Snapshot, err error) {
	if r.Password() != w.recovery.Password() {
		return s, fleetbackup.ErrPassword
	}
	s = fleetbackup.Snapshot{FleetSnapshot: model.FleetSnapshot{ID: "0123abcd"}, PostgreSQL: 17, Folder: w.snapshot, Binary: os.DevNull}
	if id == newerID {
		s.ID, s.Folder = id, w.newerSnapshot
	} else if w.newerSnapshot != nil {
		s.Newer = newerID
	}
	s.Raft, err = raftStateAt(fsm.LatestFeature())
	return s, err
}

func (w *memory) Later(_ context.Context, _ setup.Recovery, p setup.Progress, _ string) (*model.FleetSnapshot, error) {
	if p.Snapshot.ID == newerID {
		return nil, nil
	}
	return w.later, nil
}

func (*memory) FetchStore(context.Context, fleetbackup.Snapshot, bool) (string, error) {
	return "store", nil
}

func (*memory) CheckServer(fleetbackup.Snapshot, int) error { return nil }
