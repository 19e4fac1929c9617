// This file handles the marker, a file that records which cluster owns a file store.

package artifact

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const markerName = "cluster"

// claim checks the marker file, which records the cluster that owns the artifact store. If the store is unused, claim creates the
// marker. Creation is atomic and never overwrites, so if two clusters race for an empty directory, one wins and the other gets an error.
func (s *fileStore) claim(ctx context.Context) error {
	err := s.checkMarker()
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Stat(filepath.Join(s.dir, "blobs")); err == nil {
		return ErrOtherCluster.Because("%s holds blobs, but has no marker file to say which cluster owns them", s.dir)
	}
	if err := mayClaim(ctx, s.site); err != nil {
		return err
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return explainFile(err)
	}
	if err := s.writeMarker(); err != nil {
		return explainFile(err)
	}
	return s.checkMarker()
}

// checkMarker returns fs.ErrNotExist if the marker file, which records the store's owner, is missing. The store's directories are created
// after the marker, so directories without a marker mean that the marker was lost. If both are missing, the file system may not be mounted.
func (s *fileStore) checkMarker() error {
	b, err := os.ReadFile(filepath.Join(s.dir, markerName))
	if errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil {
		return explainFile(err)
	}
	if other := strings.TrimSpace(string(b)); other != s.owner.String() {
		return ErrOtherCluster.Because("the artifact store %s belongs to cluster %.40q", s.dir, other)
	}
	for _, dir := range []string{s.tmp(), s.trash(), s.blobs()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return explainFile(err)
		}
	}
	if s.site != nil {
		s.makeSpares()
	}
	return nil
}

func (s *fileStore) writeMarker() error {
	f, err := os.CreateTemp(s.dir, ".cluster-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(s.owner.String() + "\n")
	if err := errors.Join(err, s.sync(f), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), filepath.Join(s.dir, markerName)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return s.syncDir(s.dir)
}

// mounted returns an error if the store's file system is not mounted, so that this is not mistaken for a missing blob.
func (s *fileStore) mounted() error {
	_, err := os.Stat(filepath.Join(s.dir, markerName))
	if errors.Is(err, fs.ErrNotExist) {
		return ErrUnavailable.Wrap(err, "the artifact store's marker file is missing: is the store mounted?")
	}
	return explainFile(err)
}
