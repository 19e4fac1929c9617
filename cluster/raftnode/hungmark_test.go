// This file tests a disk that hangs while the node writes its high-water mark, the file that records the applied index. Entries must still be applied, the
// process must exit as for any hung write, and Close must return in time.

package raftnode

import (
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// hungMark blocks every write of the high-water mark (the file that records the applied index) once it is armed.
type hungMark struct {
	on    atomic.Bool
	hangs chan struct{} // receives a value when a write starts to hang; its capacity is 1
	let   chan struct{}
	end   func() // ends the hang, and may be called more than once
}

func newHungMark() *hungMark {
	h := &hungMark{hangs: make(chan struct{}, 1), let: make(chan struct{})}
	h.end = sync.OnceFunc(func() { close(h.let) })
	return h
}

func (h *hungMark) hold(c *Config) {
	c.beforeMark = func() {
		if !h.on.Load() {
			return
		}
		select {
		case h.hangs <- struct{}{}:
		default:
		}
		<-h.let
	}
}

func maintenance(leader *member, to fsm.Maintenance) fsm.Command {
	return fsm.SetMaintenance{ExpectedEpoch: leader.node.View().MaintenanceEpoch, State: to}
}

// begin blocks the node's write of its high-water mark (the file that records the applied index), and checks that Raft entries are
// still applied. A failure makes the test hang instead of time out, because virtual time stops while a goroutine waits for a mutex.
func (h *hungMark) begin(t *testing.T, f *fleet, m *member) {
	t.Helper()
	h.on.Store(true)
	commit := f.propose(f.leader().node, maintenance(f.leader(), fsm.NoScheduling))
	<-h.hangs
	m.node.replica.store.High.Load() // This blocks if the hung write holds a lock that an apply needs.
	f.eventually(func() bool { return m.node.View().Index >= commit.Index })
}

func TestNodeExitsIfTheAppliedIndexWriteHangs(t *testing.T) {
	const limit = 2 * time.Second
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		m := f.others(leader)[0]
		m.close()
		h := newHungMark()
		defer h.end()
		codes := make(chan int, 1)
		m.start(h.hold, func(c *Config) {
			c.StallLimit = limit
			c.Exit = func(code int, reason string) { codes <- code; m.exits <- reason }
		})
		f.eventually(func() bool { return m.node.View().Index >= leader.node.View().Index })

		h.begin(t, f, m)
		begin := time.Now()
		for i := range 5 {
			commit := f.propose(leader.node, maintenance(leader, fsm.Maintenance(1+i%2)))
			f.eventually(func() bool { return m.node.View().Index >= commit.Index })
		}
		require.Less(t, time.Since(begin), limit/2)
		require.NoError(t, m.node.Failure())

		select {
		case code := <-codes:
			require.Equal(t, ExitStorage, code)
		case <-time.After(3 * limit):
			require.FailNow(t, "its disk hangs, and nobody is told")
		}
		require.Contains(t, <-m.exits, ErrStoreStalled.Code)
		require.ErrorIs(t, m.node.Failure(), ErrStoreStalled)
		require.Less(t, time.Since(begin), limit+limit/5, "two looks above the limit, one for the entries before")
	})
}

// The disk hangs while a node writes its high-water mark, the highest applied index. Close must still return in
// time, and the node must stop taking part in the cluster. It must release its files once the disk recovers.
func TestCloseDoesNotHangOnAStuckAppliedIndexWrite(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		h := newHungMark()
		defer h.end()
		m.start(bootstrap, h.hold, func(c *Config) { c.StallLimit = time.Hour })
		f.leader()
		h.begin(t, f, m)

		n := m.node
		m.node = nil
		closed := make(chan error, 1)
		go func() { closed <- n.Close() }()
		select {
		case err := <-closed:
			require.ErrorIs(t, err, ErrStoreStalled)
		case <-time.After(2 * (drainBound + closeBound)):
			require.FailNow(t, "it is not closed while its disk hangs")
		}
		select {
		case <-n.lib.stopped:
		default:
			require.FailNow(t, "the library runs on")
		}
		h.end()
		<-time.After(closeBound)
		m.start()
		f.leader()
		f.propose(m.node, maintenance(m, fsm.ReadOnly))
	})
}

// A token's revocation must not take effect until the applied index on disk includes it. Otherwise a restart
// could undo the revocation, because a node that restarts without a leader replays its log only up to that index.
func TestTokenRevocationIsOnDiskBeforeItBecomesVisible(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m, h := f.add(), newHungMark()
		defer h.end()
		m.start(bootstrap, h.hold, func(c *Config) { c.StallLimit, c.Member.Protocol.Max = time.Hour, uint32(fsm.Feature3) })
		f.leader()
		require.Equal(t, fsm.Feature3, m.node.View().Feature)
		token := fsm.ServiceToken{ID: fsm.CredentialID{1}, Name: "ci", Permissions: "run.read", By: "admin", Since: 1, Expires: 2}
		f.propose(m.node, fsm.AddServiceToken{Token: token})

		h.on.Store(true)
		revoked := make(chan cluster.Commit, 1)
		go func() {
			commit, _ := m.node.Propose(t.Context(), fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.RemoveServiceToken{ID: token.ID}})
			revoked <- commit
		}()
		<-h.hangs
		synctest.Wait()
		require.Len(t, m.node.View().ServiceTokens, 1)
		h.end()
		commit := <-revoked
		require.Empty(t, m.node.View().ServiceTokens)
		var mark storage.Mark
		_, err := storage.ReadSealed(filepath.Join(m.dir, "identity", storage.MarkFile), &mark)
		require.NoError(t, err)
		require.GreaterOrEqual(t, mark.Applied, commit.Index)
	})
}
