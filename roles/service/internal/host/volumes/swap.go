// Package volumes replaces an environment's volumes and data folder as a whole, and looks at them without opening a
// file.
//
// This file replaces the volumes with restored ones (a swap). That takes several renames, so a journal says how far it has come, and Undo
// can be repeated after a crash at any point.
package volumes

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// parts lists the folders that a restore replaces together.
var parts = []string{folder.VolumesName, folder.DataName}

// journal records the progress of swapping in restored volumes. It is saved as swap.json, so its format must stay compatible.
type journal struct {
	Rollout string `json:"rollout"`
	// Aside is set once all old folders have been moved away. Any folder at their paths is then a new one.
	Aside bool `json:"aside,omitempty"`
}

func readJournal(f folder.Folder) (j journal, err error) {
	text, err := os.ReadFile(f.Swap())
	if errors.Is(err, fs.ErrNotExist) {
		return j, nil
	}
	if err == nil && (json.Unmarshal(text, &j) != nil || j.Rollout == "") {
		err = fmt.Errorf("%s is damaged, so the host cannot tell which volumes are in place; the volumes that were set aside are in %s", f.Swap(), f.SetAside())
	}
	return j, err
}

func (j journal) write(f folder.Folder) error {
	text, _ := json.Marshal(j) // Marshal cannot fail for a string and a boolean
	return atomicfile.Write(f.Swap(), text, 0o600)
}

// Pending returns the rollout ID of an unfinished restore, or "". Such a restore has replaced the volumes, but is neither confirmed nor undone yet.
func Pending(f folder.Folder) (rollout string, err error) {
	j, err := readJournal(f)
	return j.Rollout, err
}

// CheckSwap returns an error if any of the environment's data is on a separately mounted disk. A restore swaps volumes by renaming folders,
// which does not work with mounts. The disk would either stay mounted in its old place, or hide the restored files after the next boot.
func CheckSwap(f folder.Folder) error {
	own, err := os.Stat(string(f))
	if err != nil {
		return err
	}
	paths := []string{f.Data(), f.Volumes()}
	for _, name := range Names(f) {
		paths = append(paths, f.Volumes(name))
	}
	for _, path := range paths {
		if info, err := os.Lstat(path); err == nil && (!info.IsDir() || device(info) != device(own)) {
			return fmt.Errorf("%s is a symbolic link or the mount point of a separate disk, which a restore cannot replace; mount that disk at %s instead",
				path, f)
		}
	}
	return nil
}

func device(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// CheckFetched checks that the data folder and the volumes of a downloaded snapshot are real folders, because the keeper
// and the container runtime would follow a symlink. It returns the names of the volumes.
func CheckFetched(dir string) (names []string, err error) {
	paths := []string{filepath.Join(dir, folder.DataName), filepath.Join(dir, folder.VolumesName)}
	entries, _ := os.ReadDir(paths[1]) // The error is ignored, because a snapshot need not have volumes.
	for _, entry := range entries {
		names, paths = append(names, entry.Name()), append(paths, filepath.Join(paths[1], entry.Name()))
	}
	found := false
	for _, path := range paths {
		info, err := os.Lstat(path)
		if err == nil && !info.IsDir() {
			return nil, fmt.Errorf("%s in the snapshot is not a folder", filepath.Base(path))
		}
		found = found || err == nil
	}
	if !found {
		return nil, errors.New("the snapshot has neither volumes nor a data folder")
	}
	return names, nil
}

// Swap replaces the environment's volumes and data folder with the copies that a restore has downloaded. The old
// ones are moved aside. No process may be using the old or the new files. After an error the caller must call Undo.
func Swap(f folder.Folder, rollout string) error {
	if err := (journal{Rollout: rollout}).write(f); err != nil {
		return err
	}
	if err := os.MkdirAll(f.SetAside(rollout), 0o700); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(f.SetAside()), Move(string(f), f.SetAside(rollout))); err != nil {
		return err
	}
	if err := (journal{Rollout: rollout, Aside: true}).write(f); err != nil {
		return err
	}
	return Move(f.Restoring(rollout), string(f))
}

// Undo deletes the new folders, and puts the old ones back. It does nothing if no swap is pending.
func Undo(f folder.Folder) error {
	j, err := readJournal(f)
	if err != nil || j.Rollout == "" {
		return err
	}
	if j.Aside {
		if err := discard(f, j.Rollout); err != nil {
			return err
		}
		if err := errors.Join(f.ForgetFirstStarts(), atomicfile.SyncDir(string(f)), journal{Rollout: j.Rollout}.write(f)); err != nil {
			return err
		}
	}
	if _, err := os.Stat(f.SetAside(j.Rollout)); err == nil {
		if err := Move(f.SetAside(j.Rollout), string(f)); err != nil {
			return err
		}
	}
	return finish(f, j.Rollout)
}

// discard deletes the newly restored folders. It avoids moving them, because the restore may have filled the disk and the journal
// needs space. A non-root keeper may be unable to delete a container's files, so any leftovers are moved back to the download folder.
func discard(f folder.Folder, rollout string) (err error) {
	for _, part := range parts {
		err = errors.Join(err, os.RemoveAll(filepath.Join(string(f), part)))
	}
	if err == nil {
		return nil
	}
	return errors.Join(os.MkdirAll(f.Restoring(rollout), 0o700), Move(string(f), f.Restoring(rollout)))
}

// Keep makes a pending replacement of the volumes permanent, so that the restored folders stay in place.
func Keep(f folder.Folder, rollout string) error { return finish(f, rollout) }

func finish(f folder.Folder, rollout string) error {
	for _, empty := range []string{filepath.Join(f.SetAside(rollout), folder.DataName), f.SetAside(rollout), f.SetAside()} {
		_ = syscall.Rmdir(empty) // The error is ignored, because a folder that is not empty should stay.
	}
	if err := os.Remove(f.Swap()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(string(f))
}

// Move moves the volumes and the data folder from one folder into another, which must exist.
func Move(from, to string) error {
	for _, part := range parts {
		// Use syscall.Rename, because os.Rename refuses to replace an empty folder. Preparing a revision's files may have created one meanwhile.
		if err := syscall.Rename(filepath.Join(from, part), filepath.Join(to, part)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move %s to %s: %w", filepath.Join(from, part), to, err)
		}
	}
	return errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(from))
}

// Retire moves the volumes into a folder that is set aside under the given name. It does so once for each name.
func Retire(f folder.Folder, name string) error {
	aside := filepath.Join(f.SetAside(name), folder.VolumesName)
	if _, err := os.Lstat(aside); err == nil || len(Names(f)) == 0 {
		return nil
	}
	if err := os.MkdirAll(f.SetAside(name), 0o700); err != nil {
		return err
	}
	if err := os.Rename(f.Volumes(), aside); err != nil {
		return err
	}
	return errors.Join(
		atomicfile.SyncDir(f.SetAside(name)), atomicfile.SyncDir(f.SetAside()), atomicfile.SyncDir(string(f)),
	)
}

// Discard makes a folder one of the [Leftovers].
func Discard(f folder.Folder, dir string) error {
	if _, err := os.Lstat(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(f.Restoring(), 0o700); err != nil {
		return err
	}
	return os.Rename(dir, f.Restoring("erased-"+rand.Text()))
}

// AreAbsent reports whether the host has neither a volume of the environment nor a file in its data folder.
func AreAbsent(f folder.Folder) bool {
	return !slices.ContainsFunc(parts, func(part string) bool {
		entries, err := os.ReadDir(filepath.Join(string(f), part))
		return len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist)
	})
}

// Leftovers returns the download folders of all restores other than the active ones.
// The live service has never used these folders.
func Leftovers(f folder.Folder, active ...string) (paths []string) {
	entries, _ := os.ReadDir(f.Restoring()) // A missing folder counts as empty.
	for _, entry := range entries {
		if !slices.Contains(active, entry.Name()) {
			paths = append(paths, f.Restoring(entry.Name()))
		}
	}
	return paths
}
