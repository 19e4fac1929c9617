// This file erases the data of a disposable copy when a restore has replaced it, and when the copy is deleted.
//
// The setting copy_of can be added to any environment, so it does not suffice. The host marks the volumes that were
// created for a copy, and removes that mark for good once the environment is anything else.

package guard

import (
	"errors"
	"io/fs"
	"os"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// followDisposal marks the volumes that a copy is about to create, or removes the mark.
func (g *Guard) followDisposal(o *wire.Order) {
	g.disposal = o.Disposal
	switch {
	case o.Disposal == wire.Lasting:
		g.setDisposable(false)
	case !o.Leaves() && g.host.Swap == "" && !g.host.SwapUnknown && volumes.AreAbsent(g.Folder):
		g.setDisposable(true)
	}
}

func (g *Guard) isDisposable() bool {
	_, err := os.Lstat(g.Folder.Disposable())
	return err == nil
}

func (g *Guard) setDisposable(is bool) {
	if is == g.isDisposable() {
		return
	}
	var err error
	if is {
		err = errors.Join(g.Folder.Create(), atomicfile.WriteOwned(g.Folder.Disposable(), nil))
	} else {
		err = errors.Join(os.Remove(g.Folder.Disposable()), atomicfile.SyncDir(string(g.Folder)))
	}
	if err != nil {
		g.Logger.Error("cannot record whether the volumes are those of a disposable copy", "err", err)
	}
}

// disposeOfReplaced is called once a restore's volumes have been kept. A disposable copy has no backup, so those hold
// another environment's data.
func (g *Guard) disposeOfReplaced(rollout string) {
	if g.disposal == wire.Lasting {
		return
	}
	if g.isDisposable() {
		g.erase(g.Folder.SetAside(rollout))
		_ = os.Remove(g.Folder.SetAside()) // The error is ignored, because a folder that is not empty should stay.
	}
	g.setDisposable(true)
}

// disposeOfDeleted erases the volumes of a deleted copy, once nothing uses them.
func (g *Guard) disposeOfDeleted(f Facts, a home.Activity) {
	isUnused := f.Leaving && a.Idle && g.host.Swap == "" && !g.host.SwapUnknown
	if g.disposal != wire.Erased || !isUnused || !g.isDisposable() {
		return
	}
	// The record comes first, or a new environment of that name would take the volumes for lost.
	r := &g.host.Record
	r.Volumes, r.Emptied = nil, false
	if g.file.save(*r) == nil && g.erase(g.Folder.Volumes()) && g.erase(g.Folder.Data()) && g.erase(g.Folder.Seeds()) {
		g.setDisposable(false)
	}
}

// erase moves a folder to where Sweep deletes it, also after a crash. It reports whether the folder is gone.
func (g *Guard) erase(dir string) bool {
	err := volumes.Discard(g.Folder, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.Logger.Warn("cannot erase the data of a disposable copy", "err", err)
		return false
	}
	g.swept = ""
	return true
}
