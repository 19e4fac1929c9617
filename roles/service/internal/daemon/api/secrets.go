// This file describes stored secrets in a plan and in an environment's status.

package api

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// newestSecrets returns the newest versions of the stored secrets that a revision refers to.
func (a API) newestSecrets(ctx context.Context, environment string, r model.Revision) (versions map[string]int64, err error) {
	if len(r.Service.Secrets) == 0 {
		return nil, nil
	}
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &versions, `SELECT coalesce(jsonb_object_agg(name, version), '{}') FROM forge.secrets
			WHERE (kind, scope) = ('environment', $1) AND name = ANY ($2) AND NOT removed`,
			environment, r.Service.Secrets)
	})
	return versions, err
}

// newerSecrets lists the secrets whose newest version the live instance does not have.
func (a API) newerSecrets(ctx context.Context, p place) ([]string, error) {
	if !p.Serves() {
		return nil, nil
	}
	newest, err := a.newestSecrets(ctx, p.Name, p.Live.Revision)
	maps.DeleteFunc(newest, func(name string, version int64) bool { return p.Live.Revision.Stored.Versions[name] == version })
	return slices.Sorted(maps.Keys(newest)), err
}

// withStoredSecrets returns the revision with the versions of its secrets that a deployment would use now. It mirrors
// forge.fix_instance_secrets.
func (a API) withStoredSecrets(ctx context.Context, p place, r model.Revision) (_ model.Revision, err error) {
	if p.Serves() && p.Live.Revision.ID == r.ID { // Deploying the live revision again restarts no processes, so the secret versions stay the same.
		r.Stored = p.Live.Revision.Stored
	} else {
		r.Stored.Versions, err = a.newestSecrets(ctx, p.Name, r)
	}
	return r, err
}

// judgeSecrets interprets a host's report about its secret files. It returns the problems to show in
// the rollout plan, and a note for each file that overrides a stored secret.
func judgeSecrets(answer model.HostLog, stored map[string]int64) (problems, notes []string) {
	if answer.Host == "" || answer.Error != "" {
		return nil, nil
	}
	lines := slices.Collect(strings.Lines(answer.Text))
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, wire.NoSecret(name)) }); i >= 0 {
			lines = slices.Delete(lines, i, i+1)
		} else {
			notes = append(notes, fmt.Sprintf("%s: its file %s overrides the stored secret", answer.Host, name))
		}
	}
	for _, line := range lines {
		problems = append(problems, answer.Host+": "+strings.TrimSpace(line))
	}
	return problems, notes
}
