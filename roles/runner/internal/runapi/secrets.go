// Deciding, when a build's run is stored, which of its jobs need a trusted agent.

package runapi

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const trustSQL = `
SELECT ARRAY(SELECT name FROM forge.secrets WHERE kind = 'repository' AND scope = $1 AND NOT removed), EXISTS (SELECT FROM forge.trusted_agents),
       EXISTS (SELECT FROM forge.agents WHERE $2 = ANY (labels) AND id NOT IN (SELECT agent_id FROM forge.trusted_agents))`

// withSecretLabels labels the jobs of a build that has a right to secrets. The result is for storing; it is no valid
// request. A released scheduler would never place such a job, but the rows that lead to it need feature version 4.
func (a *API) withSecretLabels(ctx context.Context, c model.Confinement, spec model.RunSpec) (model.RunSpec, error) {
	who := access.CallerOf(ctx)
	if string(who.Means)+":" != buildCaller || c.NoSecrets {
		return spec, nil
	}
	var stored []string
	var anyTrusted, anyFiles bool
	err := a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(trustSQL, who.Name, model.FeatureSecrets).QueryRow(func(row pgx.Row) error { return row.Scan(&stored, &anyTrusted, &anyFiles) })
	})
	if err != nil || len(stored) == 0 && !anyTrusted {
		return spec, err
	}
	// Without an agent that has files, a job whose secrets are not stored could only wait. On a trusted agent it gets
	// what is set before it starts, or fails with the command that sets it.
	onlyStored := anyTrusted && !anyFiles
	spec.Jobs = slices.Clone(spec.Jobs)
	for i, j := range spec.Jobs {
		labels := []string{model.SecretRightLabel}
		if slices.ContainsFunc(j.Secrets, func(name string) bool { return onlyStored || slices.Contains(stored, name) }) {
			labels = append(labels, model.TrustedLabel)
		}
		spec.Jobs[i].Labels = slices.Concat(j.Labels, labels)
	}
	return spec, nil
}
