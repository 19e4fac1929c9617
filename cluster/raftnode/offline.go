// Offline access to a stopped node's store, for recovery: reading it, listing its files, and creating a new one.

package raftnode

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// Files are the Raft files of one node. Dir and IdentityDir are those of its Config.
type Files struct {
	Self             cluster.Identity
	Dir, IdentityDir string
}

// Paths lists every file and directory of the store, whether it exists or not.
func (f Files) Paths() []string {
	return append(storage.Paths(f.Dir, f.IdentityDir), filepath.Join(f.IdentityDir, bootsFile))
}

// CheckUnused refuses a store that a process has open. A missing or damaged one is unused.
func (f Files) CheckUnused() error { return storage.CheckUnused(f.Dir) }

// Read returns the state after every entry in the store, which is empty when there is no store. Entries that this node
// does not know to be committed count too, because the lost majority may have committed them.
func (f Files) Read() (*fsm.State, Position, error) {
	found, err := storage.ReadAll(f.Dir, f.Self)
	return found.State, Position{Term: found.Term, Index: found.Held()}, err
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
	defer func() { err = errors.Join(err, st.Close()) }()
	v := state.View()
	if err := st.Stable.SetUint64([]byte(storage.KeyCurrentTerm), v.Term); err != nil {
		return err
	}
	self := raft.Server{ID: serverID(f.Self.Node), Address: serverAddress(f.Self.Node)}
	_, peerEncoder := raft.NewInmemTransport(self.Address)
	sink, err := st.Snapshots.Create(raft.SnapshotVersionMax, v.Index, v.Term, raft.Configuration{Servers: []raft.Server{self}}, v.Index, peerEncoder)
	if err != nil {
		return err
	}
	return encoded{bytes: content, hash: state.Hash()}.Persist(sink)
}

// Snapshots lists the snapshots, newest first. The node may be running.
func (f Files) Snapshots() ([]StoredSnapshot, error) {
	all, err := storage.ListSnapshots(f.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, cluster.ErrStoreFailed.Wrap(err, "list the snapshots in %s", f.Dir)
	}
	list := []StoredSnapshot{}
	for _, found := range all {
		s := StoredSnapshot{ID: found.Meta.ID, Position: Position{Term: found.Meta.Term, Index: found.Meta.Index}, Bytes: found.Meta.Size}
		if info, err := os.Stat(filepath.Join(f.Dir, storage.SnapshotsDir, s.ID)); err == nil {
			s.Written = info.ModTime().UTC()
		}
		if found.Err != nil {
			s.Problem = found.Err.Error()
		}
		list = append(list, s)
	}
	return list, nil
}

// HadState reports whether the node with this identity directory has ever had a Raft store.
func HadState(identityDir string) bool { return storage.HadState(identityDir) }

const bootsFile = "raft-boots.json"

// Boots is a data directory's count of its starts.
type Boots struct {
	Count uint64 `json:"count"`
	// Outdated is the evidence that this directory is an old copy. Once it is set, the directory is never used again.
	Outdated string `json:"outdated,omitempty"`
}

// Boots reads the count, which is zero in a directory that has none yet.
func (f Files) Boots() (b Boots, err error) {
	_, err = storage.ReadSealed(filepath.Join(f.IdentityDir, bootsFile), &b)
	return b, err
}

// SetBoots replaces the count durably.
func (f Files) SetBoots(b Boots) error {
	return storage.WriteSealed(filepath.Join(f.IdentityDir, bootsFile), b)
}
