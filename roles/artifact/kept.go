// This file implements the kept area, the part of a store that holds the blobs of releases and deployments. No run references those blobs.

package artifact

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// area is the top-level folder of a store under which blobs are stored.
type area string

const (
	collected area = "blobs"
	kept      area = "kept"
)

// Kept stores the blobs of releases and deployments under the prefix kept/ of a Store. A blob there is collected unless
// the SQL function forge.kept_blobs lists it, or CollectorConfig.SpareKept is set.
//
// The methods behave as those of Store, except that Stat returns ErrMissing for a blob that is known to be damaged.
// A blob in one area is not visible in the other.
type Kept interface {
	Put(ctx context.Context, r io.Reader, want Want) (Blob, error)
	Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error)
	Stat(ctx context.Context, d model.Digest) (Blob, error)
}

// KeptIn returns the part of artifact store s that holds the blobs of releases and deployments. s must
// have been returned by Open. The result is valid until s is closed.
func KeptIn(s Store) (Kept, error) {
	k, err := keptArea(s)
	if err != nil {
		return nil, err
	}
	notes, err := NotesIn(s)
	return damageNoting{Store: k, notes: notes}, err
}

func keptArea(s Store) (Store, error) {
	switch s := s.(type) {
	case *fileStore:
		k := &fileStore{dir: s.dir, area: kept, owner: s.owner, site: s.site, copy: s.copy, sync: s.sync}
		k.admit.check = func(ctx context.Context) error {
			if err := s.admit.pass(ctx); err != nil {
				return err
			}
			if err := explainFile(k.checkMarker()); err != nil { // This also creates the directory kept/sha256.
				return err
			}
			return explainFile(k.syncArea())
		}
		return k, nil
	case *s3Store:
		k := &s3Store{client: s.client, traffic: s.traffic, bucket: s.bucket, prefix: s.prefix, area: kept, spool: s.spool, owner: s.owner, site: s.site}
		k.admit.check = s.admit.pass
		return k, nil
	}
	return nil, fmt.Errorf("artifact: a store of type %T has no area for release files", s)
}

// syncArea syncs the directories of this part of the store to disk.
func (s *fileStore) syncArea() error {
	if err := s.syncDir(filepath.Dir(s.blobs())); err != nil {
		return err
	}
	return s.syncDir(s.dir)
}
