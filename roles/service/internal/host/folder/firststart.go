// This file marks a volume as new until a process that uses it has become healthy. The mark is needed because a
// database initializes its files at its first start, and cannot tell afterwards whether that was interrupted.

package folder

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// firstStart returns the path of the marker file that identifies a volume as new. Without an argument, it
// returns the folder of all such markers. A marker is empty until a process has started with its volume.
func (f Folder) firstStart(volume ...string) string {
	return f.path("first-start", filepath.Join(volume...))
}

// MarkNewVolumes marks a service's volumes as new if they do not exist yet. If all volumes are empty, it
// marks them all. A single empty volume is not marked, because a volume for dumps or sockets may stay empty.
func (f Folder) MarkNewVolumes(volumes map[string]string) (err error) {
	allEmpty := !slices.ContainsFunc(slices.Collect(maps.Keys(volumes)), f.HasFiles)
	for name := range volumes {
		if _, absent := os.Lstat(f.Volumes(name)); allEmpty || errors.Is(absent, fs.ErrNotExist) {
			err = errors.Join(err, os.MkdirAll(f.firstStart(), 0o700), os.WriteFile(f.firstStart(name), nil, 0o600))
		}
	}
	return err
}

// BeginFirstStart records that a process is about to use the given volumes. It reports whether any of them is being used for the first time.
func (f Folder) BeginFirstStart(volumes map[string]string) (first bool) {
	for name := range volumes {
		if _, err := os.Stat(f.firstStart(name)); err == nil {
			first = true
			// The error is ignored, because this file only improves the advice that is shown if the service fails to start.
			_ = os.WriteFile(f.firstStart(name), []byte("started\n"), 0o600)
		}
	}
	return first
}

// FinishFirstStart removes the markers that identify the given volumes as new. Call it once a process that uses them has become healthy.
func (f Folder) FinishFirstStart(volumes map[string]string) {
	for name := range volumes {
		_ = os.Remove(f.firstStart(name)) // The error is ignored. A leftover marker file only gives the next start the longer timeout of a first start.
	}
	_ = os.Remove(f.firstStart()) // The error is ignored, because the removal is meant to fail while the folder still has markers of other volumes.
}

// ForgetFirstStarts deletes the marker files that say that the service has not completed its first
// start on a volume. Call it after replacing the volumes.
func (f Folder) ForgetFirstStarts() error { return os.RemoveAll(f.firstStart()) }

// UnfinishedVolumes returns the sorted paths of volumes that may be only partly initialized. Such a
// volume contains files, but the service's first start with it has not completed.
func (f Folder) UnfinishedVolumes(volumes map[string]string) (paths []string) {
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		if info, err := os.Stat(f.firstStart(name)); err == nil && info.Size() > 0 && f.HasFiles(name) {
			paths = append(paths, f.Volumes(name))
		}
	}
	return paths
}

// HasFiles reports whether a volume contains any file or folder, ignoring a new disk's lost+found. It returns true if the volume cannot be read.
func (f Folder) HasFiles(volume string) bool {
	dir, err := os.Open(f.Volumes(volume))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	return !errors.Is(err, io.EOF) && !slices.Equal(names, []string{"lost+found"})
}
