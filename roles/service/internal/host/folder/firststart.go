// This file records the volumes on which no process has become healthy yet.
// A database initializes its files at its first start, and cannot tell later that the initialization was interrupted.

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

// firstStart returns the folder that has one marker file for each new volume. The file is empty until a process has started on the volume.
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

// BeginFirstStart records that a process is starting on the volumes, and reports whether this is the first start on any of them.
func (f Folder) BeginFirstStart(volumes map[string]string) (first bool) {
	for name := range volumes {
		if _, err := os.Stat(f.firstStart(name)); err == nil {
			first = true
			_ = os.WriteFile(f.firstStart(name), []byte("started\n"), 0o600) // if the write fails, only the advice after a failed start is lost
		}
	}
	return first
}

// FinishFirstStart records that a process has become healthy on the volumes.
func (f Folder) FinishFirstStart(volumes map[string]string) {
	for name := range volumes {
		_ = os.Remove(f.firstStart(name)) // The error is ignored, because a leftover marker only gives the next start more time.
	}
	_ = os.Remove(f.firstStart()) // The error is ignored, because the removal is meant to fail while the folder still has markers of other volumes.
}

// ForgetFirstStarts deletes all records of unfinished first starts. Call it when the volumes have been replaced.
func (f Folder) ForgetFirstStarts() error { return os.RemoveAll(f.firstStart()) }

// UnfinishedVolumes returns the sorted paths of the non-empty volumes on which the service's first start has begun but not finished.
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
