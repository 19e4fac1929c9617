// This file sets the modification times of a job's source files, which make, cargo and ninja use to detect changes. The
// commit's time is not enough, because a changed file could look older than the cached build output. So each cache records
// the source files that it was last used with. Unchanged files keep their times, and all others get the current time.

package cache

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// fileID is a hash of a file's path, mode and content.
type fileID [sha256.Size]byte

// Memory records the input files of the job that last used a cache. The zero value has no files.
type Memory struct {
	times map[fileID]int64 // each file's modification time, in Unix nanoseconds
	ended time.Time        // when the job ended, by the file system's clock; no file that it wrote is newer
}

// recordSize is the size of one record in an encoded [Memory]: a file ID and a timestamp. Truncating
// the encoding is harmless, and only drops some files.
const recordSize = sha256.Size + 8

func (m Memory) bytes() (stored []byte) {
	for id, at := range m.times {
		stored = binary.BigEndian.AppendUint64(append(stored, id[:]...), uint64(at))
	}
	return stored
}

// readMemory reads the file modification times that were stored with a job's caches. It returns the zero Memory if the file is missing or unreadable.
func readMemory(file string) Memory {
	info, err := os.Stat(file)
	if err != nil {
		return Memory{}
	}
	stored, err := os.ReadFile(file)
	if err != nil {
		return Memory{}
	}
	m := Memory{times: map[fileID]int64{}, ended: info.ModTime()}
	for ; len(stored) >= recordSize; stored = stored[recordSize:] {
		m.times[fileID(stored[:sha256.Size])] = int64(binary.BigEndian.Uint64(stored[sha256.Size:]))
	}
	return m
}

// Inputs are the files and links that a job has been given.
type Inputs struct {
	dir   string
	files []input
}

type input struct {
	path string
	id   fileID
	info fs.FileInfo // the file's state before the job ran
}

func (f input) isLink() bool { return f.info.Mode()&fs.ModeSymlink != 0 }

// ReadInputs hashes the files of a working directory. Call it before any cache is restored there.
func ReadInputs(ctx context.Context, dir string) (*Inputs, error) {
	in, buffer := &Inputs{dir: dir}, make([]byte, 64<<10)
	return in, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if e.IsDir() {
			return nil
		}
		f := input{path: path}
		if f.info, err = e.Info(); err != nil {
			return err
		}
		h := sha256.New()
		fmt.Fprintf(h, "%q %o ", path[len(dir):], f.info.Mode())
		err = f.copyContent(h, buffer)
		f.id = fileID(h.Sum(nil))
		in.files = append(in.files, f)
		return err
	})
}

func (f input) copyContent(to io.Writer, buffer []byte) error {
	if f.isLink() {
		target, err := os.Readlink(f.path)
		fmt.Fprint(to, target)
		return err
	}
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.CopyBuffer(to, struct{ io.Reader }{file}, buffer) // Hide WriteTo, which would allocate another buffer.
	return err
}

// SetTimes sets the modification times of the job's input files, so that build tools can tell which have changed.
// A file gets its earlier time if every restored cache has a record of it. Any other file gets the current time.
func (in *Inputs) SetTimes(ctx context.Context, restored []Memory) error {
	now, err := in.present(ctx, restored)
	if err != nil {
		return err
	}
	// If a symlink is new or has a new target, restore no modification times. Build tools follow symlinks,
	// so they would see the target's old time and miss the change.
	if slices.ContainsFunc(in.files, func(f input) bool { _, known := remembered(f.id, restored); return f.isLink() && !known }) {
		restored = nil
	}
	for i, f := range in.files {
		if f.isLink() {
			continue
		}
		at, known := remembered(f.id, restored)
		if !known {
			at = now
		}
		if err := os.Chtimes(f.path, time.Time{}, at); err != nil {
			return err
		}
		if in.files[i].info, err = os.Lstat(f.path); err != nil {
			return err
		}
	}
	return nil
}

// remembered returns the latest modification time that any of the restored caches recorded for a file, so that
// the time goes backwards for none of them. `known` is true only if every cache has a record of the file.
func remembered(id fileID, restored []Memory) (at time.Time, known bool) {
	var latest int64
	for _, m := range restored {
		then, found := m.times[id]
		if !found {
			return at, false
		}
		latest = max(latest, then)
	}
	return time.Unix(0, latest), len(restored) > 0
}

// clockTick is the coarsest step of a file system's clock.
const clockTick = 2 * time.Second

// present returns the current time according to the file system's clock. It ensures that the time is
// later than the modification time of every cached file.
func (in *Inputs) present(ctx context.Context, restored []Memory) (time.Time, error) {
	var ended time.Time
	for _, m := range restored {
		if m.ended.After(ended) {
			ended = m.ended
		}
	}
	for pause := time.Millisecond; ; pause *= 2 {
		probe, err := os.CreateTemp(filepath.Dir(in.dir), "clock-")
		if err != nil {
			return ended, err
		}
		info, err := probe.Stat()
		err = errors.Join(err, probe.Close(), os.Remove(probe.Name()), context.Cause(ctx))
		switch {
		case err != nil:
			return ended, err
		case info.ModTime().After(ended):
			return info.ModTime(), nil
		case pause > clockTick || ended.Sub(info.ModTime()) > clockTick:
			// Stop waiting for the file system's clock to catch up, because it must have been set back.
			return ended.Add(clockTick), nil
		}
		_ = backoff.Sleep(ctx, pause) // The error is ignored, because the next iteration checks ctx.
	}
}

// Unchanged returns the modification times of the input files, to be stored with the job's caches. It omits files
// that the job has modified or removed, because cached results may have been built from the modified content.
func (in *Inputs) Unchanged() Memory {
	m := Memory{times: map[fileID]int64{}}
	for _, f := range in.files {
		if now, err := os.Lstat(f.path); err == nil && os.SameFile(now, f.info) && now.ModTime().Equal(f.info.ModTime()) && now.Size() == f.info.Size() {
			m.times[f.id] = now.ModTime().UnixNano()
		}
	}
	return m
}
