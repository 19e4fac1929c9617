// Finding the releases whose files have gone from the artifact store.

package fleetbackup

import (
	"context"
	"errors"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

const releasePageSQL = `
SELECT ordinal, project || '/' || version, ARRAY(SELECT f->>'digest' FROM jsonb_array_elements(files) f WHERE f->>'digest' IS NOT NULL)
  FROM forge.releases WHERE ordinal < $1 AND deleted_at IS NULL ORDER BY ordinal DESC LIMIT 200`

// releaseBytesSQL returns the releases' part of a dump, and whether the fleet has deleted a release since a time.
const releaseBytesSQL = `
SELECT coalesce(sum(octet_length(files::text)), 0),
       EXISTS (SELECT FROM forge.outbox WHERE kind = 'release.deleted' AND at >= $1)
  FROM forge.releases`

type release struct {
	Ordinal int64
	Name    string
	Digests []string
}

func (s *service) lostReleases(ctx context.Context) (model.LostReleases, error) {
	lost := model.LostReleases{APIVersion: apiVersion, Kind: "LostReleases"}
	if s.host.Blobs == nil {
		return lost, nil
	}
	kept, err := artifact.KeptIn(s.host.Blobs)
	if err != nil {
		return lost, err
	}
	for before := int64(math.MaxInt64); ; {
		rows, err := s.host.Store.Query(ctx, releasePageSQL, before)
		if err != nil {
			return lost, err
		}
		page, err := pgx.CollectRows(rows, pgx.RowToStructByPos[release])
		if err != nil || len(page) == 0 {
			return lost, err
		}
		present := map[string]bool{} // neighbouring releases share most of their files
		for _, r := range page {
			before = r.Ordinal
			switch err := r.findFiles(ctx, kept, present); {
			case errors.Is(err, artifact.ErrMissing):
				if lost.Count++; lost.Count <= maxListed {
					lost.Newest = append(lost.Newest, r.Name)
				}
			case err != nil:
				return lost, err
			}
		}
	}
}

func (r release) findFiles(ctx context.Context, kept artifact.Kept, present map[string]bool) error {
	for _, text := range r.Digests {
		if digest, malformed := artifact.ParseDigest(text); malformed == nil && !present[text] { // any other text names no blob
			if _, err := kept.Stat(ctx, digest); err != nil {
				return err
			}
			present[text] = true
		}
	}
	return nil
}
