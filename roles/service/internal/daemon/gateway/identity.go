// This file tells the host of a database elsewhere what the fleet expects of it, and which URLs its applications have.

package gateway

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// maxApplications limits the applications that a host's report about a database names.
const maxApplications = 256

const expectedSQL = `
SELECT e.name IN (` + record.UnjudgedSQL + `),
       coalesce(greatest(e.last_backup->'identity'->'restores'->-1->>'rollout' COLLATE "C",
         (SELECT max(id COLLATE "C") FROM forge.rollouts
           WHERE environment = e.name AND state = 'live' AND restore ? 'external')), '')
  FROM forge.environments e WHERE e.name = $1 AND e.settings ? 'external'`

// usersSQL selects the database elsewhere $1 and its applications. The revision of each is the one that is about to
// migrate, or else the one that was served last.
const usersSQL = `
SELECT app.name, r.instance, ` + record.RevisionSQL + ` - 'files',
       r.state = 'live' AND r.id <> app.live,
       EXISTS (SELECT FROM forge.host_reports p JOIN forge.hosts h ON h.name = p.host, coordination.cluster fleet
                WHERE p.environment = app.name AND p.report->>'serving' <> '' AND forge.host_present(h)
                  AND (p.report->'stamp'->>'generation')::bigint = fleet.generation)
  FROM forge.environments db
  JOIN forge.environments app ON db.settings ? 'external' AND (app.name = db.name OR ` + record.NamesDatabaseSQL + `)
  JOIN forge.rollouts r ON r.id = coalesce(
         (SELECT id FROM forge.rollouts WHERE environment = app.name AND finished_at IS NULL AND restore IS NULL
             AND progress->>'phase' = $2 LIMIT 1), forge.last_served(app.name))
 WHERE db.name = $1 AND r.instance IS NOT NULL ORDER BY app.name <> db.name, app.name`

// user is a row of usersSQL.
type user struct {
	Name, Instance string
	Revision       model.Revision
	Stopped, Runs  bool
}

// addIdentity completes the settings of a task of a database elsewhere. It leaves those of any other environment alone.
func (g *Gateway) addIdentity(ctx context.Context, environment string, r *wire.Repository) error {
	var expected []struct {
		Unjudged    bool
		LastRestore string
	}
	var users []user
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &expected, expectedSQL, environment)
		query.Structs(b, &users, usersSQL, environment, model.BackUp)
	})
	if err != nil || len(expected) == 0 {
		return err
	}
	r.Identity = &wire.IdentityCheck{Unjudged: expected[0].Unjudged, LastRestore: expected[0].LastRestore}
	r.Identity.RenewsMark = g.View().Feature >= fsm.Feature14
	var ours target
	for _, u := range users {
		isDatabase := u.Name == environment
		entries, err := g.describeUser(ctx, u, r.Identity.Unjudged && !isDatabase)
		if err != nil {
			return err
		}
		if x := u.Revision.External; isDatabase && x != nil {
			if login, err := pgurl.Split(entries[0].URLs[x.URLSecret]); err == nil {
				ours = target{login.Route(u.Revision.UsedHosts()), login.Database()}
			}
		} else if !isDatabase {
			for _, a := range entries {
				a.URLs = leastOf(a.URLs, u.Revision.UsedHosts(), ours)
				r.Identity.Applications = append(r.Identity.Applications, a)
			}
		}
	}
	return nil
}

// target identifies the database that an environment backs up.
type target struct{ route, database string }

// describeUser returns the URLs that an environment runs with. If it is yet to start, those are the newest. Otherwise
// a second entry has the newest, if they differ.
func (g *Gateway) describeUser(ctx context.Context, u user, isUnjudged bool) ([]wire.Application, error) {
	a := wire.Application{Name: u.Name, Addresses: u.Revision.Addresses, Runs: isUnjudged && u.Runs}
	if g.Vault == nil {
		a.URLs = urlsIn(u.Revision.Env, nil)
		return []wire.Application{a}, nil
	}
	secrets, err := g.Vault.OfInstance(ctx, u.Name, u.Instance)
	if err != nil {
		return nil, err
	}
	a.URLs = urlsIn(u.Revision.Env, secrets)
	secrets, err = g.Vault.Newest(ctx, vault.Scope{Kind: vault.Environment, Name: u.Name}, u.Revision.Service.Secrets)
	next := a
	next.URLs = urlsIn(u.Revision.Env, secrets)
	differs := !maps.Equal(next.URLs, a.URLs)
	switch willStart := u.Stopped || isUnjudged && !u.Runs; {
	case willStart:
		next.Renewed = isUnjudged && differs
		return []wire.Application{next}, err
	case differs && len(next.URLs) > 0:
		next.Pending = true
		return []wire.Application{a, next}, err
	}
	return []wire.Application{a}, err
}

// urlsIn returns the variables and secrets that are connection strings of PostgreSQL.
func urlsIn(variables, secrets map[string]string) map[string]string {
	urls := map[string]string{}
	maps.Copy(urls, variables)
	maps.Copy(urls, secrets)
	maps.DeleteFunc(urls, func(_, value string) bool {
		login, err := pgurl.Split(value)
		return err != nil || login["host"] == "" || !pgurl.IsAnyURL(pgurl.Unwrap(value)) && login["dbname"] == ""
	})
	return urls
}

// leastOf returns what the host needs of an application's URLs. If one has the database's route, the host needs no
// password for it, and of the others only those that may lead to a copy, because their database's name is similar.
func leastOf(urls, hosts map[string]string, ours target) map[string]string {
	least, reaches := map[string]string{}, false
	for name, text := range urls {
		switch login, err := pgurl.Split(text); {
		case err != nil:
		case login.Route(hosts) == ours.route:
			delete(login, "password")
			delete(login, "sslpassword")
			least[name], reaches = login.URL(), true
		case strings.HasPrefix(login.Database(), ours.database) || strings.HasPrefix(ours.database, login.Database()):
			least[name] = text
		}
	}
	if !reaches {
		return urls
	}
	return least
}

// markedSQL selects the backup of the external database $2, if the host $1 runs that. An unjudged one has no mark.
const markedSQL = `
SELECT e.settings->'backup' FROM forge.host_orders o JOIN forge.environments e ON e.name = o.environment
 WHERE (o.host, o.environment) = ($1, $2) AND o.wanted ? 'runs' AND e.settings ?& '{external,backup}'
   AND e.name NOT IN (` + record.UnjudgedSQL + `)`

// openMarks gives a host the keys with which it renews the fleet's mark in the bucket of an external database.
func (g *Gateway) openMarks(ctx context.Context, host, environment string) (io.ReadCloser, error) {
	if g.View().Feature < fsm.Feature14 {
		return nil, errNotAssigned
	}
	var backups []model.Backup
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &backups, markedSQL, host, store.Text(environment, 256))
	})
	if err != nil {
		return nil, err
	}
	if len(backups) == 0 {
		return nil, errNotAssigned
	}
	backup := backups[0]
	opensSnapshots := func(secret string) bool { return model.ResticVariable(secret) == "RESTIC_PASSWORD" }
	backup.Secrets = slices.DeleteFunc(backup.Secrets, opensSnapshots)
	repository, err := g.repository(ctx, environment, backup)
	if err != nil {
		return nil, err
	}
	return openJSON(repository)
}

// storableIdentity is like storableData for the result of a check.
func storableIdentity(r *wire.IdentityReport) []*string {
	r.Strays, r.Held = r.Strays[:min(len(r.Strays), maxApplications)], r.Held[:min(len(r.Held), maxApplications)]
	texts := []*string{&r.Foreign}
	for i := range r.Strays {
		texts = append(texts, &r.Strays[i].Application, &r.Strays[i].Why)
	}
	for i := range r.Held {
		texts = append(texts, &r.Held[i])
	}
	if u := r.Unrecorded; u != nil {
		u.Contents = model.Snapshot{Time: u.Contents.Time, Migrations: u.Contents.Migrations}
		texts = append(texts, &u.Rollout, &u.Contents.Migrations)
	}
	return texts
}
