// This file describes the live service of an environment, so that a new release can keep its image and its settings.

package api

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// liveServiceSQL selects the release that environment $1 last served, and its service file. $2 is the default name of that file.
const liveServiceSQL = `
SELECT r.id, r.version, r.revision->'service', r.revision ? 'pull',
       coalesce((SELECT f FROM jsonb_array_elements(r.revision->'files') f WHERE f->>'name' = coalesce(e.settings->>'service', $2)), '{}')
  FROM forge.environments e JOIN forge.rollouts r ON r.id = (SELECT forge.last_served($1))
 WHERE e.name = $1 AND NOT e.deleted AND r.ordinal > e.since AND r.revision ? 'service'`

// liveService describes the service that was most recently live in an environment. It returns nil if none has ever been live.
func (a api) liveService(ctx context.Context, project, environment string, withFile bool) (*model.LiveService, error) {
	var rows []struct {
		Rollout, Version string
		Service          service.Service
		Pulled           bool
		File             service.File
	}
	err := a.DB.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &rows, liveServiceSQL, environment, service.DefaultServiceFile) })
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	row, s := rows[0], rows[0].Service
	live := &model.LiveService{Rollout: row.Rollout, Version: row.Version, Image: s.Image, Pulled: row.Pulled, Port: s.Port, Health: s.Health}
	if !withFile || row.File.Name == "" || a.Files == nil {
		return live, nil
	}
	if !access.CallerOf(ctx).MayOn(access.ReleaseCreate, access.Project(project)) {
		return nil, access.ErrDenied.Because("reading the service's file needs the permission %s:%s", access.ReleaseCreate, project)
	}
	digest, err := artifact.ParseDigest(row.File.Digest)
	if err != nil {
		return nil, err
	}
	content, _, err := a.Files.Get(ctx, digest)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	live.File, err = textfile.ReadAll(row.File.Name, content)
	return live, err
}
