// This file implements the file store: a directory that every daemon reaches.
//
//	cluster               the id of the cluster that owns the store
//	site, question, answer  messages between running copies of the cluster; see site.go
//	blobs/sha256/ab/cdef… one blob, complete from the moment it has its name
//	kept/sha256/ab/cdef…  one blob of a release or a deployment
//	spare/                preallocated files, so that garbage collection can write on a full disk
//	tmp/                  what is being written; leftovers of crashes
//	trash/cdef….nonce     copies that a Delete is checking
//
// A blob is written to tmp, synced, and hard-linked to its final name, so an existing file is normally never replaced. The exception is a file
// that is damaged, or so old that garbage collection may be about to delete it. Such a file is replaced by the copy that was just written and
// verified.

package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

type fileStore struct {
	dir   string
	area  area
	owner fsm.ClusterID
	site  Site // decides whether this cluster may claim the store or delete; optional
	admit admission
	copy  func(io.Writer, io.Reader) (int64, error) // io.Copy, except in tests
	sync  func(*os.File) error                      // makes a file or a directory durable
}

func openFile(dir string, owner fsm.ClusterID) *fileStore {
	s := &fileStore{dir: dir, area: collected, owner: owner, copy: io.Copy, sync: (*os.File).Sync}
	s.admit.check = s.claim
	return s
}

func (s *fileStore) tmp() string { return filepath.Join(s.dir, "tmp") }

// trash returns the directory to which this store moves blobs before deleting them. The blobs of runs and
// those of releases have separate trash directories, so that Tidy moves a blob back to the right place.
func (s *fileStore) trash() string {
	if s.area == kept {
		return filepath.Join(s.dir, string(kept), "trash")
	}
	return filepath.Join(s.dir, "trash")
}

func (s *fileStore) blobs() string             { return filepath.Join(s.dir, string(s.area), "sha256") }
func (s *fileStore) shard(shard string) string { return filepath.Join(s.blobs(), shard) }

func (s *fileStore) path(d model.Digest) string {
	h := d.Hex()
	return filepath.Join(s.shard(h[:2]), h[2:])
}

// Put implements Store.
func (s *fileStore) Put(ctx context.Context, r io.Reader, want Want) (Blob, error) {
	if err := s.admit.pass(ctx); err != nil {
		return Blob{}, err
	}
	f, err := os.CreateTemp(s.tmp(), "put-*")
	if err != nil {
		return Blob{}, explainFile(err)
	}
	defer os.Remove(f.Name()) // Remove the temporary name. If the file was linked to the blob's name, it stays under that name.
	defer f.Close()
	b, err := s.write(ctx, f, r, want)
	if err != nil {
		return Blob{}, err
	}
	b, err = s.name(f.Name(), b)
	return b, explainFile(err)
}

// write fills a temporary file, durably, and describes it as a blob.
func (s *fileStore) write(ctx context.Context, f *os.File, r io.Reader, want Want) (Blob, error) {
	in := newIntake(ctx, r, want)
	if _, err := s.copy(f, in); err != nil {
		return Blob{}, unmark(err)
	}
	d, err := in.digest()
	if err != nil {
		return Blob{}, err
	}
	if err := errors.Join(f.Chmod(0o400), s.sync(f)); err != nil {
		return Blob{}, explainFile(err)
	}
	info, err := f.Stat()
	if err != nil {
		return Blob{}, explainFile(err)
	}
	return Blob{Digest: d, Size: in.size, Modified: info.ModTime()}, nil
}

// name hard-links a newly written file to the blob's final path, unless an intact and recent copy is already there.
func (s *fileStore) name(written string, b Blob) (Blob, error) {
	path := s.path(b.Digest)
	if err := s.makeShard(filepath.Dir(path)); err != nil {
		return Blob{}, err
	}
	for {
		err := os.Link(written, path)
		if !errors.Is(err, fs.ErrExist) {
			if err != nil {
				return Blob{}, err
			}
			return b, s.syncDir(filepath.Dir(path))
		}
		old, err := s.intact(path, b)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue // The existing copy was deleted between the two calls, so try again.
		case err != nil:
			return Blob{}, err
		case old != nil && b.Modified.Sub(old.Modified) < Fresh:
			return *old, nil
		}
		// Replace the old copy of the blob. That is safe: both copies have the same content, and a concurrent Delete that has checked the old file will
		// notice that this one is newer.
		if err := os.Rename(written, path); err != nil {
			return Blob{}, err
		}
		return b, s.syncDir(filepath.Dir(path))
	}
}

// intact verifies the file at path against b's digest. It returns the file's metadata, or nil if the content does not match.
func (s *fileStore) intact(path string, b Blob) (*Blob, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() != b.Size {
		return nil, nil
	}
	if _, err := io.Copy(io.Discard, verify(f, b, passError)); isDamage(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &Blob{Digest: b.Digest, Size: b.Size, Modified: info.ModTime()}, nil
}

// makeShard creates a shard directory but never its parents, whose absence may mean that the file system is not
// mounted.
func (s *fileStore) makeShard(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.syncDir(s.blobs())
}

// Get implements Store.
func (s *fileStore) Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error) {
	f, b, err := s.find(ctx, d)
	if err != nil {
		return nil, 0, err
	}
	return verify(f, b, explainFile), b.Size, nil
}

// Stat implements Store.
func (s *fileStore) Stat(ctx context.Context, d model.Digest) (Blob, error) {
	f, b, err := s.find(ctx, d)
	if err != nil {
		return Blob{}, err
	}
	return b, f.Close()
}

// find opens a blob. It also looks in the trash, which holds a blob while a Delete checks it or after a Delete has
// crashed.
func (s *fileStore) find(ctx context.Context, d model.Digest) (*os.File, Blob, error) {
	if err := s.admit.pass(ctx); err != nil {
		return nil, Blob{}, err
	}
	f, err := os.Open(s.path(d))
	if errors.Is(err, fs.ErrNotExist) {
		f, err = s.openTrashed(d)
	}
	// Try the blob's normal path again. The blob may have been moved back from the trash between the two lookups above.
	if errors.Is(err, fs.ErrNotExist) {
		f, err = os.Open(s.path(d))
	}
	if errors.Is(err, fs.ErrNotExist) {
		if gone := s.mounted(); gone != nil {
			return nil, Blob{}, gone
		}
		return nil, Blob{}, ErrMissing.Because("the artifact store has no blob %s", d)
	}
	if err != nil {
		return nil, Blob{}, explainFile(err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, Blob{}, explainFile(errors.Join(err, f.Close()))
	}
	return f, Blob{Digest: d, Size: info.Size(), Modified: info.ModTime()}, nil
}

func (s *fileStore) openTrashed(d model.Digest) (*os.File, error) {
	names, err := os.ReadDir(s.trash())
	if err != nil {
		return nil, err
	}
	for _, n := range names {
		if strings.HasPrefix(n.Name(), d.Hex()+".") {
			return os.Open(filepath.Join(s.trash(), n.Name()))
		}
	}
	return nil, fs.ErrNotExist
}

// List implements Store.
func (s *fileStore) List(ctx context.Context, after model.Digest, fn func(Blob) error) error {
	if err := s.admit.pass(ctx); err != nil {
		return err
	}
	shards, err := os.ReadDir(s.blobs())
	if err != nil {
		return explainFile(err)
	}
	first := after.Hex()[:2]
	for _, e := range shards {
		if len(e.Name()) != 2 || e.Name() < first {
			continue
		}
		if err := s.listShard(ctx, e.Name(), after, fn); err != nil {
			return err
		}
	}
	return nil
}

func (s *fileStore) listShard(ctx context.Context, shard string, after model.Digest, fn func(Blob) error) error {
	entries, err := os.ReadDir(s.shard(shard))
	if err != nil {
		return explainFile(err)
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range entries {
		d, err := model.ParseHex(shard + e.Name())
		if err != nil || d.Compare(after) <= 0 {
			continue // Skip a file that is not a blob, or that comes before the requested range.
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return explainFile(err)
		}
		if err := fn(Blob{Digest: d, Size: info.Size(), Modified: info.ModTime()}); err != nil {
			return err
		}
	}
	return nil
}

// Now implements Store. It uses the file server's clock.
func (s *fileStore) Now(ctx context.Context) (time.Time, error) {
	if err := s.admit.pass(ctx); err != nil {
		return time.Time{}, err
	}
	f, err := os.CreateTemp(s.tmp(), "now-*")
	if errors.Is(explainFile(err), ErrFull) {
		if now, err := s.writeSpare(spareClock, 0, nil); err == nil {
			return now, nil
		}
	}
	if err != nil {
		return time.Time{}, explainFile(err)
	}
	info, err := f.Stat()
	if err := errors.Join(err, f.Close(), os.Remove(f.Name())); err != nil {
		return time.Time{}, explainFile(err)
	}
	return info.ModTime(), nil
}

// Health implements Store.
func (s *fileStore) Health(ctx context.Context) error {
	if err := s.admit.pass(ctx); err != nil {
		return err
	}
	if err := s.mounted(); err != nil {
		return err
	}
	if _, err := s.Now(ctx); err != nil {
		return err
	}
	return explainFile(s.checkMarker())
}

// Close implements Store.
func (s *fileStore) Close() error { return nil }

// explainFile converts a file system error to one of the store's errors.
func explainFile(err error) error {
	var known *cluster.Error
	switch {
	case err == nil, errors.As(err, &known):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return ErrFull.Wrap(err, "")
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return ErrRefused.Wrap(err, "")
	}
	return ErrUnavailable.Wrap(err, "")
}

func passError(err error) error { return err }

// syncDir makes the names in a directory durable.
func (s *fileStore) syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := errors.Join(s.sync(d), d.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return nil
}
