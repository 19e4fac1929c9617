// This file reads which hosts cannot pass visitors on, for doctor.

package api

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

const unreachedSQL = `
SELECT coalesce(jsonb_object_agg(name, readiness->'unreached'), '{}') FROM forge.hosts h
 WHERE readiness ? 'unreached' AND readiness_link = link AND forge.host_present(h)`

func (a API) passingFindings(ctx context.Context, s record.Snapshot) []health.Finding {
	var unreached map[string][]wire.HostPort
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &unreached, unreachedSQL) }); err != nil {
		a.Logger.Warn("cannot read which hosts reach each other", "err", err)
	}
	return judge.Passing(s, unreached)
}
