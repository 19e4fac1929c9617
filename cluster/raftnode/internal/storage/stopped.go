// This file reads a store without opening it for writing.

package storage

import (
	"errors"
	"log/slog"
	"math"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// Paths returns the paths of a node's Raft storage, whether or not they exist. They are the storage
// directory, and the files in identityDir that record the owning node and its log position.
func Paths(dir, identityDir string) []string {
	return []string{dir, filepath.Join(identityDir, MarkerFile), filepath.Join(identityDir, MarkFile), tailPath(identityDir)}
}

// CheckUnused returns an error if a process has the store open. A missing or damaged store counts as unused.
func CheckUnused(dir string) error {
	path := filepath.Join(dir, LogFile)
	if exists, err := storeExists(path); err != nil || !exists {
		return err
	}
	bolt, err := OpenBolt(path, true)
	switch {
	case err == nil:
		return bolt.Close()
	case errors.Is(err, cluster.ErrStoreInUse):
		return err
	}
	return nil
}

// ReadAll applies every entry in the store, committed or not. The state is empty when there is no store.
func ReadAll(dir string, self cluster.Identity) (contents, error) {
	path := filepath.Join(dir, LogFile)
	if exists, err := storeExists(path); err != nil || !exists {
		return contents{State: fsm.NewState()}, err
	}
	snapshots, err := OpenSnapshots(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return contents{}, cluster.ErrStoreFailed.Wrap(err, "open the snapshots in %s", dir)
	}
	found, err := inspect(path, true, snapshots, Mark{}, self)
	if err != nil {
		return contents{}, err
	}
	bolt, err := OpenBolt(path, true)
	if err != nil {
		return contents{}, err
	}
	err = Guarded(path, func() error { return readLog(bolt, found.State, math.MaxUint64, self, &found) })
	return found, errors.Join(err, bolt.Close())
}

// ListSnapshots returns every snapshot, including damaged ones, newest first.
func ListSnapshots(dir string) ([]foundSnapshot, error) {
	return (&Snapshots{dir: filepath.Join(dir, SnapshotsDir)}).All()
}
