// Package storage holds the durable state of one Raft node: the log, the term, the vote, the snapshots, and the marker files that
// detect a lost or outdated store. If any check fails, [Open] returns a typed error and changes no file.
package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	LogFile        = "raft.db"
	KeyCurrentTerm = "CurrentTerm"
)

// lockTimeout bounds the wait for another process that holds the log store.
const lockTimeout = 2 * time.Second

// Options specify where a store is and which node owns it. All fields except Bootstrap are required.
type Options struct {
	Self        cluster.Identity
	Dir         string // holds the log, the stable store and the snapshots
	IdentityDir string // holds the files that record which node owns the store and how far its log had advanced
	Bootstrap   bool   // whether to refuse a store that holds state
	Logger      *slog.Logger
	Now         func() time.Time
}

// Membership is a Raft configuration and the index of its entry.
type Membership struct {
	Index   uint64
	Servers raft.Configuration
}

// contents describes the term, log, snapshot and state that were found in a store's files.
type contents struct {
	Term        uint64
	First, Last uint64
	Snapshot    *raft.SnapshotMeta // the newest intact snapshot, or nil
	// overtaken is true if the log is obsolete. That happens if the installation of a Raft snapshot was
	// interrupted after storing the snapshot, but before deleting the log.
	overtaken bool
	State     *fsm.State // the state after replaying the WAL up to the recorded applied index (the high-water mark)

	Configuration *Membership // the newest configuration that is known to be committed, or nil
}

func (c contents) empty() bool { return c.Term == 0 && c.Last == 0 && c.Snapshot == nil }

// Held returns the index of the newest entry that is in the log or in a snapshot.
func (c contents) Held() uint64 {
	if c.Snapshot != nil {
		return max(c.Last, c.Snapshot.Index)
	}
	return c.Last
}

// Store is the open durable state of one node.
type Store struct {
	Bolt      *raftboltdb.BoltStore // the store behind Log and Stable; all access goes through those
	Log       sealedLog
	Stable    *sealedStable
	Snapshots *Snapshots
	High      *HighWater
	Found     contents
	needed    []neededFile
}

func (s *Store) Close() error { return errors.Join(s.Bolt.Close(), s.Log.tail.close()) }

// Open checks the identity marker, the recorded log positions, the log store and the snapshots
// against each other. Only then does it open the log store for writing.
func Open(cfg Options) (*Store, error) {
	for _, dir := range []string{cfg.Dir, cfg.IdentityDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, cluster.ErrStoreFailed.Wrap(err, "create %s", dir)
		}
	}
	m, marked, err := readMarker(cfg.IdentityDir)
	if err != nil {
		return nil, Classify(cluster.ErrStoreCorrupt, err, "the identity marker in %s cannot be read", cfg.IdentityDir)
	}
	if marked && (m.Node != cfg.Self.Node || m.Cluster != cfg.Self.Cluster) {
		return nil, cluster.ErrStoreForeign.Because("%s belongs to node %s of cluster %s, this is node %s of cluster %s",
			cfg.Dir, m.Node, m.Cluster, cfg.Self.Node, cfg.Self.Cluster)
	}
	high, err := openHighWater(cfg.IdentityDir)
	if err == nil && marked && !high.existed {
		err = fs.ErrNotExist // The high-water mark file has been lost. It is always written before the identity marker, which exists.
	}
	if err != nil {
		return nil, Classify(cluster.ErrStoreCorrupt, err, "the file that records the Raft term and applied index in %s cannot be read", cfg.IdentityDir)
	}
	tail := uint64(0)
	if marked {
		if tail, err = readTail(cfg.IdentityDir); err != nil {
			return nil, Classify(cluster.ErrStoreCorrupt, err, "the file that records the Raft log's last index in %s cannot be read", cfg.IdentityDir)
		}
	}

	path := filepath.Join(cfg.Dir, LogFile)
	exists, err := storeExists(path)
	if err != nil {
		return nil, cluster.ErrStoreFailed.Wrap(err, "check whether %s exists", path)
	}
	if marked && !exists {
		return nil, cluster.ErrStoreEmptied.Because("%s is missing or empty, though this node has run here since %s", path, m.Created.Format(time.RFC3339))
	}
	snapshots, err := OpenSnapshots(cfg.Dir, cfg.Logger)
	if err != nil {
		return nil, cluster.ErrStoreFailed.Wrap(err, "open the snapshots in %s", cfg.Dir)
	}
	found, err := inspect(path, exists, snapshots, high.Load(), cfg.Self)
	if err != nil {
		return nil, err
	}
	switch {
	case !marked && !found.empty():
		return nil, ErrStoreUnmarked.Because("%s holds Raft state, but %s has no file that identifies its node", path, cfg.IdentityDir)
	case cfg.Bootstrap && !found.empty():
		return nil, ErrBootstrapTwice.Because("%s already holds Raft state (term %d)", cfg.Dir, found.Term)
	case found.Held() < tail: // Held includes the entries in the Raft snapshot, because installing a snapshot can leave the log empty.
		return nil, ErrStoreBackwards.Because("%s ends at entry %d, but had earlier reached entry %d", path, found.Last, tail)
	}
	if !exists {
		if err := createBolt(path); err != nil {
			return nil, Classify(cluster.ErrStoreFailed, err, "create %s", path)
		}
	}
	if !marked {
		// Write the marker last. A crash before this leaves an empty store without a marker, which counts as a fresh
		// start.
		if err := writeIdentity(cfg); err != nil {
			return nil, cluster.ErrStoreFailed.Wrap(err, "write the identity and log position files in %s", cfg.IdentityDir)
		}
	}
	return openForWriting(cfg, path, &Store{Snapshots: snapshots, High: high, Found: found, needed: neededFiles(cfg)})
}

// writeIdentity creates the node's identity files, which are kept outside the Raft directory. It writes the identity marker file last.
func writeIdentity(cfg Options) error {
	for _, dir := range []string{filepath.Dir(cfg.Dir), filepath.Dir(cfg.IdentityDir), cfg.Dir} {
		if err := atomicfile.SyncDir(dir); err != nil {
			return err
		}
	}
	if err := createHighWater(cfg.IdentityDir); err != nil {
		return err
	}
	if err := createTail(cfg.IdentityDir); err != nil {
		return err
	}
	return writeMarker(cfg.IdentityDir, cfg.Self, cfg.Now())
}

func openForWriting(cfg Options, path string, st *Store) (_ *Store, err error) {
	if st.Log.tail, err = openTail(cfg.IdentityDir); err != nil {
		return nil, cluster.ErrStoreFailed.Wrap(err, "open the file that records the Raft log's last index in %s", cfg.IdentityDir)
	}
	if st.Bolt, err = OpenBolt(path, false); err != nil {
		return nil, errors.Join(err, st.Log.tail.close())
	}
	st.Log.LogStore = st.Bolt
	if err := st.Snapshots.removeUnfinished(); err != nil {
		return nil, errors.Join(cluster.ErrStoreFailed.Wrap(err, "remove unfinished snapshots in %s", cfg.Dir), st.Close())
	}
	if st.Stable, err = openStable(st.Bolt); err != nil {
		return nil, errors.Join(Classify(cluster.ErrStoreCorrupt, err, "%s", path), st.Close())
	}
	if st.Stable.owner() == "" {
		if err := st.Stable.Set([]byte(keyOwner), []byte(ownerOf(cfg.Self))); err != nil {
			return nil, errors.Join(cluster.ErrStoreFailed.Wrap(err, "%s", path), st.Close())
		}
	}
	if st.Found.overtaken {
		if err := st.finishInstallation(); err != nil {
			return nil, errors.Join(Classify(cluster.ErrStoreFailed, err, "%s", path), st.Close())
		}
	}
	return st, nil
}

// finishInstallation completes the installation of a Raft snapshot by deleting the log entries that it replaces. The
// Raft library normally does that (see installedLog), but a crash or a disk error can interrupt it. The old entries must
// go because some may be uncommitted. The next append would also leave a gap after them, which looks like corruption.
func (s *Store) finishInstallation() error {
	return Guarded(LogFile, func() error { return s.Log.DeleteRange(s.Found.First, s.Found.Last) })
}

// createBolt creates an empty store atomically and durably. Bolt alone leaves a file of zeros if the power fails while
// it writes the first pages.
func createBolt(path string) error {
	tmp := path + ".new"
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	bolt, err := OpenBolt(tmp, false)
	if err != nil {
		return err
	}
	if err := bolt.Close(); err != nil {
		return err
	}
	return atomicfile.Rename(tmp, path)
}

func storeExists(path string) (bool, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return info.Size() > 0, nil
}

// inspect reads and verifies the newest snapshot and the whole log store. It changes no file.
func inspect(path string, exists bool, snapshots *Snapshots, high Mark, self cluster.Identity) (contents, error) {
	var c contents
	state, err := newestSnapshot(snapshots, &c)
	if err != nil {
		return c, err
	}
	if exists {
		if err := checkBoltFile(path); err != nil {
			return c, Classify(cluster.ErrStoreCorrupt, err, "%s", path)
		}
		bolt, err := OpenBolt(path, true)
		if err != nil {
			return c, err
		}
		err = Guarded(path, func() error { return readLog(bolt, state, high.Applied, self, &c) })
		if err = errors.Join(err, bolt.Close()); err != nil {
			return c, err
		}
	}
	held := c.Held()
	if c.overtaken {
		held = c.Snapshot.Index
	}
	switch {
	case c.empty() && high != (Mark{}):
		return c, cluster.ErrStoreEmptied.Because("%s holds nothing, though this node had earlier reached Raft term %d and entry %d",
			path, high.Term, high.Applied)
	case c.Term < high.Term || held < high.Applied:
		return c, ErrStoreBackwards.Because("%s is at term %d, entry %d, but this node had earlier reached term %d, entry %d",
			path, c.Term, held, high.Term, high.Applied)
	}
	c.State = state
	return c, nil
}

// newestSnapshot returns the state from the newest intact Raft snapshot. It tries to restore each
// snapshot in turn, because an older one may be intact even if the newest is damaged.
func newestSnapshot(snapshots *Snapshots, c *contents) (*fsm.State, error) {
	all, err := snapshots.All()
	if err != nil {
		return nil, Classify(cluster.ErrStoreCorrupt, err, "list the snapshots")
	}
	var damage error
	for _, found := range all {
		state, err := snapshots.restore(found)
		switch {
		case errors.Is(err, fsm.ErrIncompatible):
			return nil, cluster.ErrNewerBuild.Wrap(err, "a Raft snapshot cannot be read by this Forgeyard version")
		case refusedByKernel(err):
			return nil, cluster.ErrStoreFailed.Wrap(err, "a snapshot cannot be read")
		case err != nil:
			damage = errors.Join(damage, err)
			continue
		}
		if damage != nil {
			snapshots.logger.Error("a Raft snapshot is damaged; an older snapshot and the log are used instead",
				"code", cluster.ErrStoreCorrupt.Code, "error", damage, "used", found.Meta.ID)
		}
		c.Snapshot = found.Meta
		c.Configuration = &Membership{Index: found.Meta.ConfigurationIndex, Servers: found.Meta.Configuration}
		return state, nil
	}
	if damage != nil {
		return nil, cluster.ErrStoreCorrupt.Wrap(damage, "no Raft snapshot can be read")
	}
	return fsm.NewState(), nil
}

// readLog reads every entry, and applies to state those that are known to be committed.
func readLog(bolt *raftboltdb.BoltStore, state *fsm.State, applied uint64, self cluster.Identity, c *contents) (err error) {
	stable, err := openStable(bolt)
	if err != nil {
		return err
	}
	if owner := stable.owner(); owner != "" && owner != ownerOf(self) {
		return cluster.ErrStoreForeign.Because("the Raft log store was written by %s, but this node is %s", owner, ownerOf(self))
	}
	if c.Term, err = stable.GetUint64([]byte(KeyCurrentTerm)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	if c.First, err = bolt.FirstIndex(); err != nil {
		return err
	}
	if c.Last, err = bolt.LastIndex(); err != nil || c.Last == 0 {
		return err
	}
	from := uint64(1)
	if c.Snapshot != nil {
		from = c.Snapshot.Index + 1
	}
	if c.First > from {
		return fmt.Errorf("the Raft entries %d to %d are missing from both the log and the snapshot", from, c.First-1)
	}
	c.overtaken = c.Snapshot != nil && c.Last < c.Snapshot.Index
	for i := c.First; i <= c.Last; i++ {
		var entry raft.Log
		if err := (sealedLog{LogStore: bolt}).GetLog(i, &entry); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		if c.Snapshot != nil && i == c.Snapshot.Index && entry.Term != c.Snapshot.Term {
			c.overtaken = true
			return nil // This entry's term conflicts with the Raft snapshot, so the rest of the log was never committed.
		}
		if i < from || i > applied {
			continue
		}
		switch entry.Type {
		case raft.LogConfiguration:
			c.Configuration = &Membership{Index: i, Servers: raft.DecodeConfiguration(entry.Data)}
		case raft.LogCommand:
			p, err := fsm.DecodeProposal(entry.Data)
			if err != nil {
				applied = 0 // Stop replaying the log here. The state machine reports the undecodable entry when it reaches it.
				continue
			}
			_, _ = state.Apply(entry.Index, entry.Term, p) // Ignore a rejection, because it is deterministic and changes nothing.
		}
	}
	return nil
}

// OpenBolt opens the log store with fsync enabled and a timeout for its lock. It stores no list of free pages, because
// bolt would rewrite the whole list with every commit.
func OpenBolt(path string, readOnly bool) (bolt *raftboltdb.BoltStore, err error) {
	err = Guarded(path, func() (err error) {
		bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
			Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, ReadOnly: readOnly,
		}})
		return err
	})
	return bolt, err
}

// Guarded runs f against a bolt file. Bolt reacts to damage with an error, a panic or a memory fault; Guarded turns
// each into a typed error.
func Guarded(path string, f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover(); r.(type) {
		case nil:
		case interface{ Addr() uintptr }: // An I/O error occurred while reading a page of the mapped file.
			err = cluster.ErrStoreFailed.Wrap(fmt.Errorf("%v", r), "read %s", path)
		default:
			err = cluster.ErrStoreCorrupt.Wrap(fmt.Errorf("%v", r), "%s", path)
		}
	}()
	err = f()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bolterrors.ErrTimeout):
		return cluster.ErrStoreInUse.Because("%s is in use by another process", filepath.Dir(path))
	case strings.HasPrefix(err.Error(), "file sync error: "), strings.HasPrefix(err.Error(), "file resize error: "):
		// This is an I/O failure, not corruption. It is matched by text, because bolt does not wrap the errno when it cannot grow the file.
		return cluster.ErrStoreFailed.Wrap(err, "%s", path)
	}
	return Classify(cluster.ErrStoreCorrupt, err, "%s", path)
}

// Classify converts err to a cluster.Error, unless it already is one. An I/O error becomes ErrStoreFailed and is not
// reported as damage, because the data may be intact and must not be discarded. A missing file does count as damage,
// because each file is written before the one that refers to it.
func Classify(otherwise *cluster.Error, err error, format string, args ...any) error {
	var typed *cluster.Error
	if errors.As(err, &typed) {
		return err
	}
	if refusedByKernel(err) {
		otherwise = cluster.ErrStoreFailed
	}
	return otherwise.Wrap(err, format, args...)
}

// refusedByKernel reports whether err is a system call error other than "file does not exist". Do not
// pass the joined errors of several files, because only the first would be examined.
func refusedByKernel(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && !errors.Is(err, fs.ErrNotExist)
}
