// This file gives recovery tools access to the store of a stopped node. They can read it, list its files or create a
// new one.

package raftnode

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// Files identifies the Raft files of one node. Dir and IdentityDir are the same as in the node's Config.
type Files struct {
	Self             cluster.Identity
	Dir, IdentityDir string
}

// Paths lists every file and directory of the store, whether or not it exists.
func (f Files) Paths() []string {
	return append(storage.Paths(f.Dir, f.IdentityDir), filepath.Join(f.IdentityDir, bootsFile))
}

// CheckUnused returns an error if a process has the store open. A missing or damaged store counts as unused.
func (f Files) CheckUnused() error { return storage.CheckUnused(f.Dir) }

// Read returns the state that results from applying every entry in the store, or an empty state if there is no store.
// It includes entries that this node does not know to be committed, because the lost majority may have committed them.
func (f Files) Read() (*fsm.State, model.Position, error) {
	found, err := storage.ReadAll(f.Dir, f.Self)
	return found.State, model.Position{Term: found.Term, Index: found.Held()}, err
}

// Found creates the Raft store of a new cluster, with the given initial state and this node as the only voter. None of the
// files in Paths may exist yet. The Raft snapshot is written last, so if Found is interrupted, the node belongs to no cluster.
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

// Snapshots lists the snapshots, newest first. It may be called while the node is running.
func (f Files) Snapshots() ([]model.StoredSnapshot, error) {
	all, err := storage.ListSnapshots(f.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, cluster.ErrStoreFailed.Wrap(err, "list the snapshots in %s", f.Dir)
	}
	list := []model.StoredSnapshot{}
	for _, found := range all {
		s := model.StoredSnapshot{ID: found.Meta.ID, Position: model.Position{Term: found.Meta.Term, Index: found.Meta.Index}, Bytes: found.Meta.Size}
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

// Boots records how many times a node has started from a data directory.
type Boots struct {
	Count uint64 `json:"count"`
	// Outdated says how the node found out that its data directory was restored from an old copy. Once it is set, the
	// directory is never used again.
	Outdated string `json:"outdated,omitempty"`
}

// Boots returns the directory's boot count, which is zero if none has been recorded.
func (f Files) Boots() (b Boots, err error) {
	_, err = storage.ReadSealed(filepath.Join(f.IdentityDir, bootsFile), &b)
	return b, err
}

// SetBoots durably replaces the boot count.
func (f Files) SetBoots(b Boots) error {
	return storage.WriteSealed(filepath.Join(f.IdentityDir, bootsFile), b)
}
