// This file deletes blobs from an artifact store in a directory. A blob is first moved to the trash, and its age is
// then checked once more. That order keeps a deletion from losing a blob that a concurrent Put has just stored again.

package artifact

import (
	"github.com/forgeyard/forgeyard/roles/artifact/model"

	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Delete implements Store. It moves the blob to the trash for a final check, during which readers can still find it.
func (s *fileStore) Delete(ctx context.Context, d model.Digest, notAfter time.Time) (bool, error) {
	if err := s.admit.pass(ctx); err != nil {
		return false, err
	}
	info, err := os.Stat(s.path(d))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, explainFile(err)
	}
	if info.ModTime().After(notAfter) {
		return false, nil
	}
	return s.discard(d, notAfter)
}

// discard deletes a blob file that was found old enough to collect. It rechecks the age, because a concurrent Put may have replaced the file.
func (s *fileStore) discard(d model.Digest, notAfter time.Time) (bool, error) {
	trashed := filepath.Join(s.trash(), d.Hex()+"."+rand.Text())
	if err := os.Rename(s.path(d), trashed); errors.Is(err, fs.ErrNotExist) {
		return true, nil
	} else if err != nil {
		return false, explainFile(err)
	}
	info, err := os.Stat(trashed)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // A concurrent Tidy has moved the copy back from the trash.
	}
	if err != nil {
		return false, explainFile(err)
	}
	if info.ModTime().After(notAfter) { // A Put has stored the blob again since the first check, so keep it.
		return false, s.putBack(trashed, d)
	}
	return true, ignoreMissing(os.Remove(trashed))
}

// putBack moves a blob's file from the trash back to its usual path. If a newer copy is already there, it only removes the file from the trash.
func (s *fileStore) putBack(trashed string, d model.Digest) error {
	if err := os.Link(trashed, s.path(d)); err != nil && !errors.Is(err, fs.ErrExist) {
		return ignoreMissing(err)
	}
	return ignoreMissing(os.Remove(trashed))
}

// Tidy implements Store. It restores the copies that a crashed Delete left in the trash.
func (s *fileStore) Tidy(ctx context.Context, notAfter time.Time) (int, error) {
	if err := s.admit.pass(ctx); err != nil {
		return 0, err
	}
	trashed, err := os.ReadDir(s.trash())
	if err != nil {
		return 0, explainFile(err)
	}
	removed := 0
	for _, e := range trashed {
		name, _, _ := strings.Cut(e.Name(), ".")
		d, err := model.ParseHex(name)
		if err != nil {
			continue
		}
		if err := s.putBack(filepath.Join(s.trash(), e.Name()), d); err != nil {
			return removed, err
		}
		removed++
	}
	left, err := os.ReadDir(s.tmp())
	if err != nil {
		return removed, explainFile(err)
	}
	for _, e := range left {
		info, err := e.Info()
		if err != nil || info.ModTime().After(notAfter) {
			continue // Skip a file that has vanished meanwhile, or is still being written.
		}
		if err := ignoreMissing(os.Remove(filepath.Join(s.tmp(), e.Name()))); err != nil {
			return removed, err
		}
		removed++
	}
	return removed, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return explainFile(err)
}
