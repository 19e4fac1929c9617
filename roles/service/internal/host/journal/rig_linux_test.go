// This file has a volume with its recorder, its base backups and its journal.

package journal

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
)

const volume = "volumes/files"

// testingT is what testing and rapid have in common.
type testingT interface {
	require.TestingT
	Helper()
	Cleanup(func())
}

type rig struct {
	*recorder
	t       testingT
	dir     string
	budget  int
	journal []byte
	bases   []base
	last    pglog.Batch
}

// base is a snapshot, whose replay begins at one position and is usable from another.
type base struct {
	dir       string
	from, end int
}

func newRig(t testingT) *rig {
	dir, err := os.MkdirTemp("", "journal")
	require.NoError(t, err)
	r := &rig{t: t, dir: dir, budget: 1 << 20}
	t.Cleanup(func() { r.close(); _ = os.RemoveAll(dir) })
	require.NoError(t, os.MkdirAll(r.live(""), 0o755))
	r.restart()
	return r
}

// restart begins another journal, as after a kill of the keeper.
func (r *rig) restart() {
	if r.recorder != nil {
		r.close()
	}
	var err error
	r.recorder, err = newRecorder(Job{Root: r.dir + "/live", Paths: []string{volume}, Copies: r.dir + "/copies"})
	require.NoError(r.t, err)
	r.journal, r.bases, r.work = nil, nil, time.Hour
}

func (r *rig) live(path string) string { return filepath.Join(r.dir, "live", volume, path) }

func (r *rig) write(path string, content []byte) {
	require.NoError(r.t, os.MkdirAll(filepath.Dir(r.live(path)), 0o755))
	require.NoError(r.t, os.WriteFile(r.live(path), content, 0o644))
}

// order returns the size of the batch.
func (r *rig) order(kind pglog.OrderKind) int {
	var err error
	r.last, err = r.next(pglog.Order{Kind: kind, Budget: r.budget})
	require.NoError(r.t, err)
	r.journal = append(r.journal, r.last.Rounds...)
	return len(r.last.Rounds)
}

// round waits until the files are quiet, and makes one round.
func (r *rig) round() int {
	time.Sleep(quiet)
	return r.order(pglog.Continue)
}

func (r *rig) finish(kind pglog.OrderKind) (size int) {
	size = r.order(kind)
	skipped := r.last.Skipped
	for r.last.IsOwing {
		size += r.round()
	}
	r.last.Skipped = skipped
	return size
}

func (r *rig) flush() int {
	time.Sleep(quiet)
	return r.finish(pglog.Flush)
}

// takeBase copies the volume as restic would, and calls `meanwhile` between its files.
func (r *rig) takeBase(meanwhile func()) {
	r.order(pglog.BeginBase)
	b := base{dir: filepath.Join(r.dir, fmt.Sprint("base-", time.Now().UnixNano()))}
	require.NoError(r.t, os.Mkdir(r.Copies, 0o755))
	defer os.RemoveAll(r.Copies)
	program, _ := exec.LookPath("sqlite3") // Only the tests with a database need it.
	report, err := sqlite.Job{Program: program, Root: r.Root, Paths: r.Paths,
		Copies: r.Copies}.Run(context.Background())
	require.NoError(r.t, err)
	require.Empty(r.t, report.Failed)
	copyTree(r.live(""), filepath.Join(b.dir, volume), meanwhile)
	for _, path := range report.Known {
		for _, suffix := range append(restic.Sidecars(), "") {
			require.NoError(r.t, os.RemoveAll(filepath.Join(b.dir, path+suffix)))
		}
		copyTree(filepath.Join(r.Copies, path), filepath.Join(b.dir, path), func() {})
	}
	b.from = len(r.journal)
	r.finish(pglog.EndBase)
	b.from, b.end = b.from+r.last.Skipped, len(r.journal)
	r.bases = append(r.bases, b)
}

// copyTree skips what vanishes, and keeps hard links.
func copyTree(from, to string, meanwhile func()) {
	linked := map[stamp]string{}
	var copyEntry func(from, to string)
	copyEntry = func(from, to string) {
		meanwhile()
		f, err := os.OpenFile(from, readFlags, 0)
		if target, notLink := os.Readlink(from); notLink == nil {
			_ = os.Symlink(target, to)
		}
		if err != nil {
			return
		}
		defer f.Close()
		s, _ := stat(f, "")
		if s.kind == unix.S_IFDIR {
			_ = os.MkdirAll(to, 0o700)
			entries, _ := f.Readdirnames(0)
			for _, entry := range entries {
				copyEntry(from+"/"+entry, to+"/"+entry)
			}
		} else if other := linked[s.stamp]; other != "" {
			_ = os.Link(other, to)
		} else {
			content := make([]byte, s.size)
			size, _ := f.ReadAt(content, 0)
			_, linked[s.stamp] = os.WriteFile(to, content[:size], 0o600), to
		}
		if copied, err := os.Open(to); err == nil {
			_, _ = s.attributes(f).apply(copied), copied.Close()
			_ = os.Chtimes(to, time.Time{}, time.Unix(0, s.modified))
		}
	}
	copyEntry(from, to)
}

// restore returns the volume at a position. The next call replaces it.
func (r *rig) restore(b base, position int) string {
	dir, _ := r.restoreUntil(b, Replay{After: uint64(position), Until: uint64(position)})
	return dir
}

func (r *rig) restoreUntil(b base, until Replay) (string, Replayed) {
	r.t.Helper()
	dir := r.dir + "/restored"
	require.NoError(r.t, os.RemoveAll(dir))
	copyTree(b.dir, dir, func() {})
	until.From = uint64(b.from)
	result, err := replay(dir, until, bytes.NewReader(r.journal[b.from:]))
	require.NoError(r.t, err)
	left, err := os.ReadDir(dir)
	require.NoError(r.t, err)
	require.Len(r.t, left, 1)
	return filepath.Join(dir, volume), result
}

// present returns the volume at the end of the journal.
func (r *rig) present() string { return r.restore(r.bases[0], len(r.journal)) }

// requireEqual compares the volume with the end of the journal on each base.
func (r *rig) requireEqual() {
	r.t.Helper()
	for n, b := range r.bases {
		require.Equal(r.t, describe(r.live("")), describe(r.restore(b, len(r.journal))), "base %d", n)
	}
}

// describe returns all that a restore must keep of each file.
func describe(dir string) map[string]string {
	all := map[string]string{}
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if target, err := os.Readlink(path); err == nil {
			all[path[len(dir):]] = "-> " + target
		} else if f, err := os.OpenFile(path, readFlags, 0); err == nil {
			s, _ := stat(f, "")
			content, _ := os.ReadFile(path)
			all[path[len(dir):]] = fmt.Sprintf("%v, %d bytes, %.4x", *s.attributes(f), len(content),
				sha256.Sum256(content))
			return f.Close()
		}
		return nil
	})
	return all
}
