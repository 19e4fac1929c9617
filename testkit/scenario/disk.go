// This file makes one operation on a daemon's Raft log fail or hang. The daemon must exit and later recover, while the
// fleet keeps working.

package scenario

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/testkit/disk"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

// logStore is the file with the Raft log, term and vote, relative to a daemon's data directory.
const logStore = "raft/raft.db"

// RefusedSync returns a fault for FailDisk that makes fsync fail with EIO.
func RefusedSync() disk.Fault { return disk.Fault{Op: disk.Sync, Errno: unix.EIO} }

// RefusedWrite returns a fault for FailDisk that makes a write fail with EIO.
func RefusedWrite() disk.Fault { return disk.Fault{Op: disk.Write, Errno: unix.EIO} }

// HungSync returns a fault for FailDisk that makes fsync hang.
func HungSync() disk.Fault { return disk.Fault{Op: disk.Sync, Delay: disk.Hang} }

// FailDisk injects one disk fault into the Raft log of a follower, and then of the leader, under load. Each daemon must
// log the reason and exit with the status for storage failures, at the latest when a sync has hung for 10 s. The role
// must be active elsewhere within 5 s of the leader's exit, and no acknowledged write may be lost. After a restart on a
// working disk, the daemon must be a healthy voter with the same state as the others.
//
// FailDisk needs no root, but fails if the kernel does not let testkit/disk intercept another process's file
// operations.
func FailDisk(t testing.TB, w *World, fault disk.Fault) {
	w.moreLeases(t, 10)
	confine := product.Build(t, "testkit/disk/confine")
	leader, err := w.Leader(bounded(t))
	require.NoError(t, err)
	disks := map[*fleet.Node]*disk.Process{}
	for _, n := range w.Nodes() {
		if n != leader {
			disks[n] = w.supervise(t, n, confine, n.DataDir())
		}
	}
	leader = w.leads(t, disks)
	for n := range disks {
		if n != leader {
			w.failDisk(t, n, disks[n], fault)
			delete(disks, n)
		}
	}
	leader = w.leads(t, disks)
	w.failDisk(t, leader, disks[leader], fault)
}

// supervise restarts daemon n under package disk, so that the test can intercept the daemon's file operations below dir.
func (w *World) supervise(t testing.TB, n *fleet.Node, confine, dir string) (p *disk.Process) {
	t.Helper()
	require.NoError(t, n.Kill())
	require.NoError(t, n.StartBy(func(cmd *exec.Cmd) (func() error, error) {
		cmd.Path, cmd.Args = confine, append([]string{confine, cmd.Path}, cmd.Args[1:]...)
		var err error
		if p, err = disk.Start(cmd, dir); err != nil {
			return nil, err
		}
		return p.Wait, nil
	}))
	w.waitAllHealthy(t, n)
	return p
}

// leads kills leaders until one of the given daemons is elected.
func (w *World) leads(t testing.TB, these map[*fleet.Node]*disk.Process) *fleet.Node {
	t.Helper()
	for range 2 * tries {
		leader, err := w.Leader(bounded(t))
		require.NoError(t, err)
		if these[leader] != nil {
			return leader
		}
		_, epoch := w.owner(t, 0)
		require.NoError(t, leader.Kill())
		w.owner(t, epoch) // Wait for the role's next owner, because each new leader raises the epoch.
		require.NoError(t, leader.Resume(bounded(t)))
		w.waitAllHealthy(t, leader)
	}
	require.FailNow(t, "none of the daemons that are supervised came to lead")
	return nil
}

// failDisk injects the fault into one daemon, and restarts the daemon afterwards.
func (w *World) failDisk(t testing.TB, victim *fleet.Node, p *disk.Process, fault disk.Fault) {
	t.Helper()
	ctx := bounded(t)
	says := cluster.ErrStoreFailed.Code
	if fault.Delay == disk.Hang {
		says = raftnode.ErrStoreStalled.Code
	}
	said, corrupt := logged(t, victim, says), logged(t, victim, cluster.ErrStoreCorrupt.Code)
	owner, before := w.owner(t, 0)
	seen, stop := w.entries(t)
	defer stop()
	eventually(t, "entries are acknowledged", func() bool { return seen().count > 2 })
	fault.Path, fault.Times = logStore, 1
	p.Inject(fault)
	hit := now()
	code, err := victim.WaitExit(ctx)
	require.NoError(t, err)
	died := now()
	if fault.Delay == disk.Hang {
		// The daemon must exit within 11 s: its watchdog tolerates a hanging disk sync for 10 s, and checks only twice a second.
		within(t, 11*time.Second, hit, died, victim.Name+" ended")
	}
	require.Equal(t, exitStorage, code, "see %s", victim.LogFile())
	require.Equal(t, []int{1}, p.Hits())
	require.Greater(t, logged(t, victim, says), said, "see %s", victim.LogFile())
	require.Equal(t, corrupt, logged(t, victim, cluster.ErrStoreCorrupt.Code), "what the disk refuses is not damaged")

	successor, after := owner, before
	if owner == victim {
		successor, after = w.ownerOtherThan(t, victim, before)
		within(t, 5*time.Second, died, step(t, successor, after, trace.Active).Mono, "active on "+successor.Name+" after the disk of "+victim.Name+" failed")
	}
	w.moreLeases(t, 10)
	// Stop without waiting for more operations to succeed. None may, because the failed node holds the
	// locks of its exclusive operations until it restarts.
	stop()
	require.NoError(t, victim.Resume(ctx))
	w.waitAllHealthy(t, victim)
	w.agree(t, seen())
	w.moreLeases(t, 10)
	t.Logf("%s of %s: exit %d, %s; epoch %d of %s, then %d of %s", fault.Op, victim.Name, code, says, before, owner.Name, after, successor.Name)
}

// agree waits until all daemons show the same coordination state, which must include the acknowledged entries.
func (w *World) agree(t testing.TB, seen acknowledged) {
	t.Helper()
	ctx := bounded(t)
	eventually(t, "all daemons show the same state", func() bool {
		states := map[string]bool{}
		for _, n := range w.Nodes() {
			s, err := n.Status(ctx)
			if err != nil || s.AppliedIndex < seen.index || s.Epoch < seen.epoch {
				return false
			}
			state := fmt.Sprint(s.ClusterID, s.Generation, s.AppliedIndex, s.Epoch, s.Leader.Epoch, s.Maintenance)
			for _, m := range s.Members {
				state += fmt.Sprint(m.Node, m.Incarnation, m.Role, m.State, m.Endpoint)
			}
			for _, r := range s.RoleRows {
				state += fmt.Sprint(r.Role, r.Owner, r.Incarnation, r.Epoch)
			}
			states[state] = true
		}
		return len(states) == 1
	})
}
