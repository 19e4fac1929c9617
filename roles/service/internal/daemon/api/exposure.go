// This file keeps a restore from putting one environment's data where everybody can see it, or where workers act on it.

package api

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// exposedUserSQL selects an environment that uses $1, and is neither a copy nor has an access rule.
const exposedUserSQL = `
SELECT coalesce(min(app.name), '') FROM forge.environments app, forge.environments db
 WHERE db.name = $1 AND ` + record.NamesDatabaseSQL + ` AND NOT app.settings ?| '{copy_of,access}'`

// refuseExposure refuses to start a revision on the data of another environment, unless the target is a copy or has an
// access rule. A database without a public port needs neither, as long as each environment that uses it has one.
func (a API) refuseExposure(ctx context.Context, p place, revision model.Revision, source string) error {
	if source != p.Name && p.Settings.IsOffline() && !revision.Offline && !revision.Service.IsDatabase() {
		return model.ErrExposed.Because("the version that %s would start can still connect to other machines", p.Name).
			Hinted("nothing was changed; add --version %s, which takes the present settings", revision.Version)
	}
	if source == p.Name || p.Settings.MayHoldOthersData() {
		return nil
	}
	exposed, subject := p.Name, p.Name
	if p.IsExternal() || revision.Service.IsDatabase() && p.Settings.IsUnpublished() {
		err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &exposed, exposedUserSQL, p.Name) })
		if err != nil || exposed == "" {
			return err
		}
		if !access.CallerOf(ctx).MayOn(access.EnvRead, exposed) {
			exposed = "another environment"
		}
		subject = exposed + ", which uses " + p.Name + ","
	}
	return model.ErrExposed.
		Because("%s is neither a copy nor has an access rule, so it may not get the data of %s", subject, source).
		Hinted("nothing was changed; add copy_of or access to the file of %s, and run: forgeyard env set FILE", exposed)
}
