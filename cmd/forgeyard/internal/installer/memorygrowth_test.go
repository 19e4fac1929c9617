// This file adds etcd, Patroni, a bucket and a second database to the fleet in memory. It fails a test when a step
// would lose data or etcd's quorum. testkit/suites/hosts runs the real ones.

package installer_test

import (
	"archive/tar"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/grow"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// patroniNode is one machine's part of the cluster.
type patroniNode struct {
	address            string
	hasPackages        bool
	stamp              string
	files              map[string][]byte // files is the content of /etc/patroni.
	hasEtcd, isRunning bool              // isRunning is about Patroni.
}

// growing is a fleet of the one server "a". The machines "b" and "c" are empty.
type growing struct {
	environments []service.Environment

	*memory
	dir      string
	nodes    map[string]*patroniNode
	etcd     map[string]bool // etcd maps the members' addresses to whether they vote.
	original int             // original counts the writes of the daemon to its old database and store.
	copied   struct{ database, store int }
	isHeir   bool // isHeir reports that the bucket names the new database as its owner.
	copyErr  error
}

func newGrowing(t *testing.T) *growing {
	w := &memory{t: t, machines: map[string]*memoryMachine{}, members: map[string]bool{}}
	w.labels, w.revoked = map[string][]string{"a": {"env=production"}}, map[string]bool{}
	g := &growing{memory: w, dir: filepath.Join(t.TempDir(), "fleet"), nodes: map[string]*patroniNode{}}
	for i, host := range []string{"a", "b", "c"} {
		g.rent(host, fmt.Sprint("10.0.0.", i+1))
	}
	ca, err := pki.NewAuthority(filepath.Join(g.dir, "pki"), pki.AuthorityOptions{})
	require.NoError(t, err)
	_, err = setup.Database{Admin: "postgres://localhost", Name: "forgeyard"}.SQL(g.dir)
	require.NoError(t, err)
	server := setup.Fleet{Dir: g.dir, Hosts: []string{"a"}, DeployHosts: []string{"a"}}
	server, err = setup.Init{Fleet: server, Name: "shop", Binary: os.DevNull, CAS: "file:///store"}.WriteFiles(ca, true)
	require.NoError(t, err)
	require.NoError(t, server.Tickets().Refound())
	require.NoError(t, w.apply(t.Context(), g.dir))
	return g
}

func (g *growing) rent(host, address string) {
	g.wipe(host)
	g.nodes[host] = &patroniNode{address: address}
}

func (g *growing) command() grow.Command {
	fleet := g.fleet(g.dir)
	fleet.Machines, fleet.IsThisMachine = g, func(_ context.Context, host string) bool { return host == "a" }
	fleet.Dial = func(folder setup.Fleet, hosts []string) (installer.API, error) {
		_, err := g.dial(folder, hosts)
		return g, err
	}
	var err error
	fleet.Folder, err = setup.OpenDuringGrowth(g.dir)
	require.NoError(g.t, err)
	return grow.Command{Fleet: fleet, Data: g}
}

var growthOptions = grow.Options{
	Machines: []string{"b", "c"}, Private: netip.MustParsePrefix("10.0.0.0/24"), Store: "s3://store/forgeyard",
	Balancers: []string{"10.0.0.21"},
}

func (g *growing) grow(ctx context.Context) error {
	_, err := g.command().Grow(ctx, growthOptions, func(context.Context, grow.Plan) error { return nil })
	return err
}

func (g *growing) replace(ctx context.Context, lost, successor string) error {
	_, err := g.command().Replace(ctx, lost, successor, func(context.Context, grow.Succession) error { return nil })
	return err
}

func (g *growing) Run(
	ctx context.Context, host string, script machine.Script, input io.Reader, args ...string,
) (out []byte, err error) {
	n := g.nodes[host]
	switch {
	case n == nil || g.machines[host] == nil:
		return nil, errNoRoute
	case script == machine.Survey:
		out = fmt.Appendf(nil, "system debian 13\nmemory 4000000\ndisk 40000000\naddress %s\n", n.address)
		if n.files != nil {
			out = fmt.Appendf(out, "authority %s\n", setup.Digest(n.files["ca.crt"]))
		}
		for _, name := range append(args, "podman", "restic", "sqlite3") {
			if n.hasPackages {
				out = fmt.Appendf(out, "installed %s 17\nprogram %[1]s\n", name)
			}
		}
		return out, nil
	case script == machine.Knock:
		return []byte("refuses " + strings.Join(args, "\nrefuses ")), nil
	case script == machine.Patroni && args[1] == "state":
		return n.state(), nil
	case script == machine.Patroni && args[1] == "file":
		return []byte("file " + base64.StdEncoding.EncodeToString(n.files["config.yml"])), nil
	case script == machine.Patroni && args[1] == "view":
		return g.view(n)
	case !slices.Contains([]machine.Script{machine.Packages, machine.Park, machine.CopyStore, machine.Patroni}, script):
		return g.memory.Run(ctx, host, script, input, args...)
	}
	return nil, g.change(ctx, fmt.Sprint(script, " ", host), func() {
		switch script {
		case machine.Packages:
			n.hasPackages = true
		case machine.Park:
			g.park(args[0] == "on")
		case machine.CopyStore:
			var request grow.StoreCopy
			require.NoError(g.t, json.NewDecoder(input).Decode(&request))
			if g.isHeir = request.HandsOver; !request.HandsOver {
				g.copied.store = g.original
			}
		default:
			g.changePatroni(n, input, args[1:])
		}
	})
}

// park lets the daemon write until it stops, and again when it starts with its old settings.
func (g *growing) park(on bool) {
	units := g.machines["a"].Units
	if _, runs := units[setup.DaemonUnit]; runs || !on {
		g.original++
	}
	if delete(units, setup.DaemonUnit); !on {
		units[setup.DaemonUnit] = machine.Process{}
	}
}

func (n *patroniNode) state() []byte {
	state := "stamp " + n.stamp + "\n"
	for facts, holds := range map[string]bool{
		"has haproxy\n": n.hasPackages, "runs forgeyard-haproxy\n": n.stamp != "",
		"has etcd\nruns etcd\n": n.hasEtcd, "has postgresql\nruns patroni\n": n.isRunning,
	} {
		if holds {
			state += facts
		}
	}
	return []byte(state)
}

func (g *growing) at(address string) patroniNode {
	for _, n := range g.nodes {
		if n.address == address {
			return *n
		}
	}
	return patroniNode{}
}

func (g *growing) hasQuorum() bool {
	margin := 0
	for address, votes := range g.etcd {
		if votes && g.at(address).hasEtcd {
			margin++
		} else if votes {
			margin--
		}
	}
	return margin > 0
}

func memberID(address string) uint64 { return uint64(netip.MustParseAddr(address).As4()[3]) }

func (g *growing) view(asked *patroniNode) ([]byte, error) {
	if !asked.hasEtcd || !g.etcd[asked.address] || !g.hasQuorum() {
		return nil, errors.New("context deadline exceeded")
	}
	var members, servers []string
	role, state := "Leader", "running"
	for _, address := range slices.Sorted(maps.Keys(g.etcd)) {
		const member = `{"ID": %d, "peerURLs": ["https://%s:2380"], "isLearner": %t}`
		members = append(members, fmt.Sprintf(member, memberID(address), address, !g.etcd[address]))
		if g.at(address).isRunning {
			servers = append(servers, fmt.Sprintf(`{"Member": %q, "Role": %q, "State": %q}`, address, role, state))
			role, state = "Quorum Standby", "streaming"
		}
	}
	encode := func(format string, parts []string) string {
		return base64.StdEncoding.EncodeToString(fmt.Appendf(nil, format, strings.Join(parts, ",")))
	}
	return []byte("members " + encode(`{"members": [%s]}`, members) + "\nservers " + encode("[%s]", servers)), nil
}

func (g *growing) changePatroni(n *patroniNode, input io.Reader, args []string) {
	require.True(g.t, n.hasPackages || args[0] == "erase")
	hadQuorum := g.hasQuorum()
	switch args[0] {
	case "configure":
		n.stamp, n.files = args[1], map[string][]byte{}
		archive := tar.NewReader(input)
		for header, err := archive.Next(); err == nil; header, err = archive.Next() {
			n.files[header.Name], _ = io.ReadAll(archive)
		}
	case "start-etcd":
		settings, _ := io.ReadAll(input)
		if g.etcd == nil && strings.Contains(string(settings), "STATE=new") {
			g.etcd = map[string]bool{"10.0.0.1": true, "10.0.0.2": true, "10.0.0.3": true}
		}
		require.Contains(g.t, g.etcd, n.address, "etcd does not expect this member")
		require.Equal(g.t, len(g.etcd), strings.Count(string(settings), "=https://10.0.0.")-4)
		n.hasEtcd = true
	case "start":
		n.isRunning = n.isRunning || args[1] == "patroni"
	case "member":
		g.changeMember(args[1], args[2])
	case "erase":
		*n = patroniNode{address: n.address, hasPackages: n.hasPackages}
		g.etcd = nil
		return
	}
	require.True(g.t, g.hasQuorum() || !hadQuorum, "etcd has lost its quorum")
}

func (g *growing) changeMember(verb, member string) {
	id, _ := strconv.ParseUint(member, 16, 64)
	switch address := fmt.Sprint("10.0.0.", id); verb {
	case "add":
		g.etcd[member] = false
	case "promote":
		g.etcd[address] = true
	case "remove":
		require.False(g.t, g.at(address).hasEtcd, "a living member was removed")
		delete(g.etcd, address)
	}
}

func (*growing) Place(context.Context, setup.Database, setup.Fleet) (setup.Placement, error) {
	return setup.Placement{Version: 17}, nil
}

func (g *growing) PrepareCopy(_ context.Context, d setup.Database, f setup.Fleet, ok func(setup.Target) error) error {
	d.Name = "forgeyard"
	_, err := d.SQL(f.Draft().Dir)
	return errors.Join(err, ok(setup.Target{Name: d.Name, Server: "patroni", Tables: g.copied.database}))
}

func (g *growing) CopyDatabase(ctx context.Context, f setup.Fleet) (from, to model.StoreSite, err error) {
	require.True(g.t, f.UsesLocalPostgres(), "the database in use would be emptied")
	if !g.machines["a"].Runs(setup.DaemonUnit) && g.copyErr != nil {
		return from, to, g.copyErr
	}
	return from, to, g.change(ctx, "copy", func() { g.copied.database = g.original })
}

func (*growing) EmptyCopy(context.Context, setup.Fleet) error      { return nil }
func (*growing) RetireDatabase(context.Context, setup.Fleet) error { return nil }

func (*growing) CheckBucket(context.Context, installer.BucketAccess, fsm.ClusterID) error { return nil }

func (g *growing) Admissions(_ context.Context, _ setup.Tickets) (map[string]setup.Admission, error) {
	admissions := map[string]setup.Admission{}
	for host, m := range g.machines {
		if !m.Member {
			admissions[host] = setup.Joins
		}
	}
	return admissions, nil
}

func (*growing) Versions(context.Context) (model.Versions, error) {
	return model.Versions{Active: fsm.Feature13}, nil
}

func (g *growing) Environments(context.Context) (service.EnvironmentList, error) {
	return service.EnvironmentList{Environments: g.environments}, nil
}

func (g *growing) Hosts(context.Context) (list service.HostList, _ error) {
	known := maps.Clone(g.labels)
	for host, m := range g.machines {
		if m.Runs(setup.LinkUnit) {
			known[host] = g.labels[host]
		}
	}
	for _, name := range slices.Sorted(maps.Keys(known)) {
		present := g.machines[name] != nil && g.machines[name].Runs(setup.LinkUnit)
		host := service.Host{Name: name, Labels: known[name], Present: present, LastSeen: new(time.Now())}
		list.Hosts = append(list.Hosts, host)
	}
	return list, nil
}

// requireGrown checks that the three machines have what the folder says, and that no write of the daemon is lost.
func (g *growing) requireGrown(hosts ...string) {
	folder := g.open(g.dir).Fleet.Folder
	require.Equal(g.t, hosts, folder.Hosts)
	require.Equal(g.t, growthOptions.Store, setup.StoreURL(folder))
	require.Equal(g.t, growthOptions.Balancers, folder.Balancers())
	require.NoDirExists(g.t, folder.Draft().Dir)
	g.requireCurrent(g.dir)
	require.Equal(g.t, []int{g.original, g.original}, []int{g.copied.database, g.copied.store})
	require.True(g.t, g.isHeir)
	login, err := os.ReadFile(filepath.Join(g.dir, "postgres", "app.url"))
	require.NoError(g.t, err)
	require.Len(g.t, g.etcd, len(hosts))
	require.Equal(g.t, len(hosts), strings.Count(string(login), ":5440"))
	for _, host := range hosts {
		n := g.nodes[host]
		require.True(g.t, n.isRunning && g.etcd[n.address], host)
		require.Contains(g.t, string(login), n.address+":5440")
		require.Equal(g.t, []string{"env=production"}, g.labels[host])
		require.Contains(g.t, contentOfKeeperUnit(g.t, folder, host), "FORGEYARD_PRIVATE_ADDRESS="+n.address+"\n")
	}
}

func contentOfKeeperUnit(t *testing.T, folder setup.Fleet, host string) string {
	text, err := os.ReadFile(filepath.Join(folder.HostDir(host), string(setup.KeeperUnit)))
	require.NoError(t, err)
	return string(text)
}
