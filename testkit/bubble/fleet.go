// Package bubble runs a fleet of real daemons inside a testing/synctest bubble: real Raft over real QUIC on an
// in-memory network with faults, real PostgreSQL on a unix socket, virtual time.
//
// It avoids anything that would block the virtual clock: jobs run in process and the API listens in memory. Use package
// fleet to test PostgreSQL outages.
package bubble

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// born is a time before the virtual clock of a synctest bubble starts.
var born = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)

// Options configures a fleet.
type Options struct {
	Size int       // the number of daemons
	Seed uint64    // seeds the network's random faults
	Log  io.Writer // where the daemons log; defaults to the test's output
	// Config changes the configuration of every incarnation; may be nil.
	Config func(cfg *config.Config)
	// Outside, if set, modifies the external dependencies of each new incarnation.
	Outside func(n *Node, out *daemon.Outside)
	// Ended, if set, is called with the fleet's directory after all daemons and agents have stopped, and before the
	// directory is removed.
	Ended func(dir string)
}

// Fleet is a test fleet that runs in virtual time, inside a synctest bubble. Use it from one goroutine.
type Fleet struct {
	t         testing.TB
	opts      Options
	Net       *netsim.Network
	Database  *pgtest.Database
	authority *pki.Authority
	dir       string // created before Stop is registered as a cleanup, so that the directory is removed only after the daemons have stopped
	Nodes     []*Node
	lost      []*Node // the nodes that were replaced after they lost their disks
	Agents    []*Agent
	Hosts     []*hosttest.Host

	neighbours hosttest.Neighbours
}

// New starts a fleet with the given number of daemons. The first bootstraps the cluster, and the
// others join it as voters. Call New inside a synctest bubble, but create db outside the bubble.
func New(t testing.TB, db *pgtest.Database, size int, seed uint64) *Fleet {
	t.Helper()
	return NewWith(t, db, Options{Size: size, Seed: seed})
}

// NewWith is like New, but takes Options.
func NewWith(t testing.TB, db *pgtest.Database, opts Options) *Fleet {
	t.Helper()
	authority, err := pki.NewAuthority("", pki.AuthorityOptions{Validity: pki.Validity{NotBefore: born}})
	require.NoError(t, err)
	if opts.Log == nil {
		opts.Log = t.Output()
	}
	f := &Fleet{t: t, opts: opts, Net: netsim.New(opts.Seed), Database: db, authority: authority, dir: workDir(t)}
	f.Net.Delay(time.Millisecond, 3*time.Millisecond)
	t.Cleanup(func() {
		if opts.Ended != nil {
			opts.Ended(f.dir)
		}
	})
	t.Cleanup(f.Stop)
	for i := range opts.Size {
		f.Nodes = append(f.Nodes, f.newNode(i, "node-"+string(rune('a'+i))))
	}
	first := f.Nodes[0]
	require.NoError(t, first.Start(daemon.Start{Bootstrap: true}))
	first.Await("leads", func(s health.ClusterStatus) bool {
		return s.Leader.Node == first.ID && s.Leader.Epoch.Epoch > 0
	})
	for _, n := range f.Nodes[1:] {
		f.join(n)
	}
	return f
}

// workDir returns a temporary directory, in memory if possible. A fleet syncs its logs thousands of times, which takes
// real time.
func workDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "fybubble")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

// newNode creates the node at an index in the fleet. The index determines its addresses.
func (f *Fleet) newNode(place int, name string) *Node {
	n := &Node{
		fleet: f, place: place, Name: name, ID: cluster.NewNodeID(),
		cluster: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(place + 1)}), 7443),
		agents:  netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(place + 1)}), 7444),
	}
	n.dir = filepath.Join(f.dir, n.Name)
	n.id = f.identity(pki.KindNode, n.ID.String())
	return n
}

// Replace replaces a stopped node whose disk is lost. The new node has the same index and addresses, but an empty disk
// and a new identity. It must still join, and the old node remains a member until it is removed.
func (f *Fleet) Replace(gone *Node) *Node {
	f.t.Helper()
	require.False(f.t, gone.Running(), gone.Name)
	require.NoError(f.t, gone.wait())
	require.NoError(f.t, os.RemoveAll(gone.dir))
	f.lost = append(f.lost, gone)
	n := f.newNode(gone.place, fmt.Sprintf("%s-%d", gone.Name, len(f.lost)+1))
	f.Nodes[gone.place] = n
	return n
}

func (f *Fleet) identity(kind pki.Kind, id string) *pki.Identity {
	issued, err := f.authority.Issue(pki.Subject{Kind: kind, ID: id}, pki.Validity{NotBefore: born})
	require.NoError(f.t, err)
	identity, err := issued.Identity(f.authority)
	require.NoError(f.t, err)
	return identity
}

func (f *Fleet) join(n *Node) {
	f.t.Helper()
	var added model.Added
	first := f.Nodes[0]
	first.Call(http.MethodPost, "/v1/cluster/add", model.AddRequest{Node: n.ID, Name: n.Name}, &added)
	require.NoError(f.t, n.Start(daemon.Start{Token: membership.Token(added.Token)}))
	first.Await(n.Name+" is active", func(s health.ClusterStatus) bool {
		for _, m := range s.Members {
			if m.Node == n.ID {
				return m.State == fsm.Active
			}
		}
		return false
	})
	first.Call(http.MethodPost, "/v1/cluster/promote", model.PromoteRequest{Node: n.Name}, nil)
}

// Isolate partitions the daemon from all other daemons. It can still reach agents and PostgreSQL.
func (f *Fleet) Isolate(n *Node) { f.Net.Isolate(n.cluster.String()) }

// Cut partitions two daemons from each other.
func (f *Fleet) Cut(a, b *Node) { f.Net.Cut(a.cluster.String(), b.cluster.String()) }

// Starve delays every packet that the daemon sends and receives, as if it were short of CPU.
func (f *Fleet) Starve(n *Node, by time.Duration) { f.Net.Lag(n.cluster.String(), by) }

// Heal removes all network partitions.
func (f *Fleet) Heal() { f.Net.HealAll() }

// Stop stops all hosts, agents and daemons. It is called automatically when the test finishes.
func (f *Fleet) Stop() {
	f.t.Helper()
	for _, h := range f.Hosts {
		h.Stop()
	}
	for _, a := range f.Agents {
		a.Stop()
	}
	for _, n := range f.Nodes {
		n.Stop()
	}
	// Libraries keep goroutines running for a while: the actor library for a millisecond after an undeliverable
	// message, and net/http for half a second after an unfinished request.
	<-time.After(time.Second)
	f.requireOrder()
}

// awaitTimeout is the virtual time after which waiting fails.
const awaitTimeout = 2 * time.Minute

// Await polls in virtual time until the function ok returns true, and fails the test after two virtual minutes.
func (f *Fleet) Await(what string, ok func() bool) {
	f.t.Helper()
	for begun := time.Now(); !ok(); <-time.After(50 * time.Millisecond) {
		if time.Since(begun) > awaitTimeout {
			require.FailNowf(f.t, "timed out waiting for a condition", "%s: not within %s", what, awaitTimeout)
		}
	}
}

// ActiveAbove returns the node on which a role is active with an epoch greater than the given one.
func (f *Fleet) ActiveAbove(role fsm.Role, above fsm.Epoch, among ...*Node) (owner *Node, epoch fsm.Epoch) {
	f.t.Helper()
	f.Await(fmt.Sprintf("%s active above epoch %d", role, above), func() bool {
		for _, n := range among {
			for _, row := range n.Roles() {
				if row.Role == role && row.State == cluster.GuardActive && row.Epoch > above {
					owner, epoch = n, row.Epoch
					return true
				}
			}
		}
		return false
	})
	return owner, epoch
}
