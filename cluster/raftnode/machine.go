// This file adapts package fsm to the library. It decodes and applies entries, publishes immutable views, and stops at
// an entry that it cannot decode.

package raftnode

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// machine implements raft.FSM and raft.ConfigurationStore. The library calls it from one goroutine. Other goroutines
// read only its atomic fields.
type machine struct {
	state      *fsm.State
	stopped    error  // set at the first entry that cannot be applied, after which nothing is applied
	restoredAt uint64 // the applied index just after the last snapshot was restored

	view       atomic.Pointer[fsm.View]
	shared     atomic.Pointer[fsm.State]     // an immutable copy of the state from which the current view was made
	configured atomic.Pointer[configuration] // the newest committed configuration, or nil while it is unknown
	passed     atomic.Uint64                 // every entry up to this index has been applied; it never decreases
	busy       timer                         // measures the duration of the current call of Apply
	now        func() time.Time

	// These callbacks must be set before the library starts.
	published func(fsm.View)
	fail      func(*cluster.Error)
	caughtUp  func(index uint64)                // called whenever the applied index has increased
	revoking  func(index uint64)                // called before publishing a view in which a credential is revoked; may be nil
	before    func()                            // called at the start of Apply
	hashed    func(index uint64, hash [32]byte) // called after every change of the state; may be nil
}

// configuration is a committed Raft configuration and the index of its log entry.
type configuration struct {
	index    uint64
	suffrage Suffrage
}

// applied is the result that Apply returns to the proposer.
type applied struct {
	commit cluster.Commit
	err    error
}

// newMachine returns a state machine that starts with a view of "restored", the committed state that was read from disk. Without that,
// a restarted node's view would be stale until it hears from a leader, because the Raft library does not store the commit index.
func newMachine(restored *fsm.State, now func() time.Time) *machine {
	m := &machine{state: fsm.NewState(), now: now}
	v := restored.View()
	m.view.Store(&v)
	m.shared.Store(restored.Clone())
	m.passed.Store(v.Index)
	return m
}

// current returns the newest committed view.
func (m *machine) current() fsm.View { return *m.view.Load() }

// publish makes the current state visible to readers, unless they already see a newer view. That happens
// after a restart, until the replay of the Raft log catches up with the view restored from disk.
func (m *machine) publish() {
	v := m.state.View()
	if v.Index < m.view.Load().Index {
		return
	}
	m.shared.Store(m.state.Clone())
	m.view.Store(&v)
	m.published(v)
}

// reportHash passes the state's hash to the test hook.
func (m *machine) reportHash() {
	if m.hashed != nil {
		m.hashed(m.state.View().Index, m.state.Hash())
	}
}

// pass records that every log entry up to index has been applied. The Raft library gives the state machine only
// commands and configurations. Other entries therefore count as applied only once a later barrier completes.
func (m *machine) pass(index uint64) {
	if raise(&m.passed, index) {
		m.caughtUp(index)
	}
}

// Apply implements raft.FSM.
func (m *machine) Apply(entry *raft.Log) any {
	m.busy.start(m.now())
	defer m.busy.stop()
	m.before()
	if m.stopped != nil {
		return applied{err: m.stopped}
	}
	p, err := fsm.DecodeProposal(entry.Data)
	if err != nil {
		// Stop applying entries. Skipping this one would make this replica diverge from those that can read it.
		e := cluster.ErrNewerBuild.Wrap(err, "the Raft entry %d of term %d cannot be read by this Forgeyard version", entry.Index, entry.Term)
		m.stopped = e
		m.fail(e)
		return applied{err: e}
	}
	res, err := m.state.Apply(entry.Index, entry.Term, p)
	m.reportHash()
	switch p.Command.(type) {
	case fsm.RemoveServiceToken, fsm.SetCutoff, fsm.RevokeCertificate, fsm.RotateAuthority:
		if m.revoking != nil {
			m.revoking(entry.Index)
		}
	}
	m.publish()
	m.pass(entry.Index)
	var rejected *fsm.Rejection
	if errors.As(err, &rejected) {
		err = cluster.FromRejection(rejected)
	}
	return applied{commit: cluster.Commit{Result: res, Index: entry.Index, Term: entry.Term}, err: err}
}

// StoreConfiguration implements raft.ConfigurationStore. The library calls it for every committed configuration entry.
func (m *machine) StoreConfiguration(index uint64, c raft.Configuration) {
	m.configure(&configuration{index: index, suffrage: suffrageOf(c)})
	if m.stopped == nil {
		m.pass(index)
	}
}

func (m *machine) configure(c *configuration) {
	for {
		old := m.configured.Load()
		if old != nil && c.index <= old.index || m.configured.CompareAndSwap(old, c) {
			return
		}
	}
}

// configuredAt returns the index of the newest committed configuration entry, or 0 while it is unknown.
func (m *machine) configuredAt() uint64 {
	if c := m.configured.Load(); c != nil {
		return c.index
	}
	return 0
}

// raise sets x to the given value if that is larger, and reports whether it did.
func raise(x *atomic.Uint64, to uint64) bool {
	for {
		old := x.Load()
		if to <= old {
			return false
		}
		if x.CompareAndSwap(old, to) {
			return true
		}
	}
}

// Snapshot implements raft.FSM. The state is small enough to be encoded synchronously.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.stopped != nil {
		return nil, m.stopped // Refuse the snapshot, because the log must not be compacted past an entry that was not applied.
	}
	if m.restoredAt > 0 && m.passed.Load() == m.restoredAt {
		// Work around a bug in the Raft library. If the log is empty after a snapshot was installed, the library's count of newer entries
		// underflows. It would then rewrite the same snapshot every few seconds until an entry arrives. Remove this check once the library is fixed.
		return nil, raft.ErrNothingNewToSnapshot
	}
	b, err := m.state.EncodeSnapshot()
	if err != nil {
		return nil, err
	}
	return encoded{bytes: b, hash: m.state.Hash()}, nil
}

// Restore implements raft.FSM.
func (m *machine) Restore(r io.ReadCloser) error {
	state, err := storage.ReadSnapshot(r)
	if errors.Is(err, fsm.ErrIncompatible) {
		m.fail(cluster.ErrNewerBuild.Wrap(err, "the Raft snapshot cannot be read by this Forgeyard version"))
	}
	if err != nil {
		return err
	}
	m.state = state
	m.reportHash()
	m.publish()
	// Use the higher of the two log indexes, because the snapshot's last entry may be a Raft configuration change and not a command.
	m.pass(max(state.View().Index, m.configuredAt()))
	m.restoredAt = m.passed.Load()
	return nil
}

// encoded is a snapshot that is ready to be written.
type encoded struct {
	bytes []byte
	hash  [32]byte
}

// Persist implements raft.FSMSnapshot. It first decodes the bytes into a temporary state, because the log must not be
// truncated if the snapshot cannot be read back.
func (e encoded) Persist(sink raft.SnapshotSink) error {
	err := e.verify()
	if err == nil {
		_, err = sink.Write(e.bytes)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("snapshot %s: %w", sink.ID(), err), sink.Cancel())
	}
	return sink.Close()
}

func (e encoded) verify() error {
	state, err := fsm.DecodeSnapshot(e.bytes)
	if err != nil {
		return err
	}
	if state.Hash() != e.hash {
		return errors.New("the snapshot decodes to a different state than was written")
	}
	return nil
}

// Release implements raft.FSMSnapshot.
func (encoded) Release() {}
