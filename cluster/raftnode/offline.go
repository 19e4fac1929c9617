// The store of a stopped node, for recovery: reading it, moving it aside, and beginning a new one.

package raftnode

import (
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Files are the Raft files of one node. Dir and IdentityDir are those of its Config.
type Files struct {
	Self             cluster.Identity
	Dir, IdentityDir string
}

// Position is how far a node's store has come.
type Position struct {
	Term  uint64 `json:"term" cbor:"1,keyasint"`
	Index uint64 `json:"index" cbor:"2,keyasint"`
}

// Paths lists every file and directory of the store, whether it exists or not.
func (f Files) Paths() []string {
	paths := []string{f.Dir}
	for _, name := range []string{markerFile, markFile, tailFile, bootsFile} {
		paths = append(paths, filepath.Join(f.IdentityDir, name))
	}
	return paths
}

// CheckUnused refuses a store that a process has open. A missing or damaged one is unused.
func (f Files) CheckUnused() error {
	path := filepath.Join(f.Dir, storeFile)
	if exists, err := storeExists(path); err != nil || !exists {
		return err
	}
	bolt, err := openBolt(path, true)
	switch {
	case err == nil:
		return bolt.Close()
	case errors.Is(err, cluster.ErrStoreInUse):
		return err
	}
	return nil
}

// Read returns the state after every entry in the store, which is empty when there is no store. Entries that this node
// does not know to be committed count too, because the lost majority may have committed them.
func (f Files) Read() (*fsm.State, Position, error) {
	path := filepath.Join(f.Dir, storeFile)
	if exists, err := storeExists(path); err != nil || !exists {
		return fsm.NewState(), Position{}, err
	}
	snapshots, err := openSnapshots(f.Dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, Position{}, cluster.ErrStoreFailed.Wrap(err, "open the snapshots in %s", f.Dir)
	}
	found, err := inspect(path, true, snapshots, mark{}, f.Self)
	if err != nil {
		return nil, Position{}, err
	}
	bolt, err := openBolt(path, true)
	if err != nil {
		return nil, Position{}, err
	}
	err = guarded(path, func() error { return readLog(bolt, found.state, math.MaxUint64, f.Self, &found) })
	return found.state, Position{Term: found.term, Index: found.held()}, errors.Join(err, bolt.Close())
}

// Found creates a store that begins with state and has this node as its only voter. None of Paths may exist. The
// snapshot is written last, so an interrupted call leaves a node that belongs to no cluster.
func (f Files) Found(state *fsm.State) (err error) {
	cfg := Config{Self: f.Self, Dir: f.Dir, IdentityDir: f.IdentityDir, Bootstrap: true}
	if err := cfg.setDefaults(); err != nil {
		return err
	}
	content, err := state.EncodeSnapshot()
	if err != nil {
		return err
	}
	st, err := openStore(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.close()) }()
	v := state.View()
	if err := st.stable.SetUint64([]byte(keyCurrentTerm), v.Term); err != nil {
		return err
	}
	self := raft.Server{ID: serverID(f.Self.Node), Address: serverAddress(f.Self.Node)}
	_, peerEncoder := raft.NewInmemTransport(self.Address)
	sink, err := st.snapshots.Create(raft.SnapshotVersionMax, v.Index, v.Term, raft.Configuration{Servers: []raft.Server{self}}, v.Index, peerEncoder)
	if err != nil {
		return err
	}
	return encoded{bytes: content, hash: state.Hash()}.Persist(sink)
}

// StoredSnapshot is a snapshot in a node's store.
type StoredSnapshot struct {
	ID string `json:"id"`
	Position
	Bytes   int64     `json:"bytes"`
	Written time.Time `json:"written"`
	Problem string    `json:"problem,omitempty"` // why it cannot be used
}

// Snapshots lists the snapshots, newest first. The node may be running.
func (f Files) Snapshots() ([]StoredSnapshot, error) {
	store := snapshotStore{dir: filepath.Join(f.Dir, snapshotsDir)}
	all, err := store.all()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, cluster.ErrStoreFailed.Wrap(err, "list the snapshots in %s", f.Dir)
	}
	list := []StoredSnapshot{}
	for _, found := range all {
		s := StoredSnapshot{ID: found.meta.ID, Position: Position{Term: found.meta.Term, Index: found.meta.Index}, Bytes: found.meta.Size}
		if info, err := os.Stat(filepath.Join(store.dir, s.ID)); err == nil {
			s.Written = info.ModTime().UTC()
		}
		if found.err != nil {
			s.Problem = found.err.Error()
		}
		list = append(list, s)
	}
	return list, nil
}
