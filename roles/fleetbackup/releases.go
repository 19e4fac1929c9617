// This file finds the releases whose files have gone from the artifact store.

package fleetbackup

import (
	"context"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
)

const releasePageSQL = `
SELECT ordinal, project || '/' || version, ARRAY(SELECT f->>'digest' FROM jsonb_array_elements(files) f WHERE f->>'digest' IS NOT NULL)
  FROM forge.releases WHERE ordinal < $1 AND deleted_at IS NULL ORDER BY ordinal DESC LIMIT 200`

// releaseBytesSQL returns how much of a dump is taken up by releases, and whether the fleet has deleted a release since a given time.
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
		incomplete, err := lackingFiles(ctx, kept, page)
		if err != nil {
			return lost, err
		}
		before = page[len(page)-1].Ordinal
		lost.Count += len(incomplete)
		lost.Newest = append(lost.Newest, incomplete[:min(len(incomplete), maxListed-len(lost.Newest))]...)
	}
}

// lackingFiles returns the names of the releases that have a file missing from the artifact store.
func lackingFiles(ctx context.Context, kept artifact.Kept, releases []release) (names []string, err error) {
	var all []artifactmodel.Digest
	for _, r := range releases {
		all = append(all, r.digests()...)
	}
	stored, err := artifact.StatAll(ctx, kept, all)
	if err != nil {
		return nil, err
	}
	for _, r := range releases {
		if slices.ContainsFunc(r.digests(), func(d artifactmodel.Digest) bool { _, found := stored[d]; return !found }) {
			names = append(names, r.Name)
		}
	}
	return names, nil
}

func (r release) digests() (digests []artifactmodel.Digest) {
	for _, text := range r.Digests {
		if digest, malformed := artifactmodel.ParseDigest(text); malformed == nil { // Skip text that is not a digest, because it refers to no blob.
			digests = append(digests, digest)
		}
	}
	return digests
}
