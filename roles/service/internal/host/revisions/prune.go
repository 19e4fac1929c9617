// This file deletes the revisions, downloads and images that nothing needs any more.

package revisions

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
)

// Rescan makes the next Prune look at the disk again, since a failed attempt to stage a revision may have left files.
func (s *Store) Rescan() { s.pruned = false }

// Empty reports whether the last call of Prune was told to delete all revisions.
func (s *Store) Empty() bool { return s.pruned && len(s.kept) == 0 }

// Prune starts jobs that delete all revisions but those in keep. It does nothing and reports false if the last call
// kept the same revisions.
func (s *Store) Prune(keep []string) bool {
	keep = slices.Compact(slices.Sorted(slices.Values(keep)))
	if s.pruned && slices.Equal(keep, s.kept) {
		return false
	}
	s.pruned, s.kept = true, keep
	for _, records := range s.unwanted(s.Folder.Images()) {
		s.inBackground("cannot remove the image of an old revision", func(ctx context.Context) error {
			unlock, err := s.locks.Lock(ctx, records)
			if err != nil {
				return err
			}
			defer unlock()
			return s.Machine.RemoveImages(ctx, records)
		})
	}
	for _, path := range append(s.unwanted(s.Folder.Revisions()), s.unwanted(s.Folder.Staging())...) {
		// Rename the folder before deleting it. That is quick, and frees the name in case the same revision is staged again at once.
		old := strings.TrimSuffix(path, ".old") + ".old"
		if old != path && os.Rename(path, old) != nil {
			_ = os.RemoveAll(path) // on a full disk even a rename can fail, so delete the folder in place
		}
		s.inBackground("cannot delete an old revision", func(context.Context) error { return os.RemoveAll(old) })
	}
	return true
}

// unwanted returns the paths of a folder's entries that are not named after a kept revision.
func (s *Store) unwanted(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // A missing folder counts as empty.
	for _, entry := range entries {
		if !slices.Contains(s.kept, entry.Name()) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	return paths
}

func (s *Store) inBackground(failure string, work func(context.Context) error) {
	eventloop.Start(s.Loop, func(ctx context.Context) error {
		err := work(ctx)
		if err != nil {
			s.Logger.Warn(failure, "err", err)
		}
		return err
	})
}
