// This file implements the handlers that list, set and remove secrets. No answer, error or audit record contains a secret's value.

package secret

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/masking"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// maxAtOnce is the maximum number of secrets in one request.
const maxAtOnce = 500

// usedByVariable appears in model.Secret.UsedBy if `env var set` passes the secret to the service.
const usedByVariable = "env var"

var errPassed = &access.Fault{Status: http.StatusConflict, Code: "FY-SECRET-006", Message: "the secret is still used as a variable of a service"}

func checkScope(s model.Scope) (vault.Scope, error) {
	switch {
	case (s.Repository == "") == (s.Environment == ""):
		return vault.Scope{}, model.ErrInvalid.Because("a secret must belong to either a repository or an environment").Hinted("name exactly one of them")
	case s.Repository != "":
		return vault.Scope{Kind: vault.Repository, Name: s.Repository}, source.CheckRepositoryName(s.Repository)
	}
	return vault.Scope{Kind: vault.Environment, Name: s.Environment}, service.CheckName(s.Environment)
}

// permissionName returns the name of the repository or environment for which the caller needs the permission.
// As with env.manage, a permission for a project covers its environments.
func permissionName(who access.Caller, p access.Permission, s model.Scope) string {
	if s.Repository != "" {
		return "repo/" + s.Repository
	}
	if project, _, _ := strings.Cut(s.Environment, "/"); who.MayOn(p, "env/"+project) {
		return "env/" + project
	}
	return "env/" + s.Environment
}

func scopeInBody[T any](of func(T) model.Scope) *access.Scope {
	const what = "owner" // An owner is written as repo/NAME or env/PROJECT/NAME.
	return &access.Scope{Of: what, Name: func(w http.ResponseWriter, r *http.Request) (string, error) {
		name := func(in T) string { return permissionName(access.CallerOf(r.Context()), access.SecretManage, of(in)) }
		found, err := access.ScopeInBody(what, name).Name(w, r)
		return found, withoutQuotes(err)
	}}
}

// withoutQuotes replaces a decoder's error with a neutral one, because the original may quote part of a secret.
func withoutQuotes(err error) error {
	if errors.Is(err, access.ErrBadRequest) {
		return access.ErrBadRequest.Because("the body is not the expected JSON document").Hinted("its fields are in /v1/openapi.json")
	}
	return err
}

// listSQL lists secrets. It marks a secret as needing a restart if the live revision uses it, but the
// running instance does not have its current version. If no live revision uses it, the release that a stopped
// environment ran last counts as its user, or else that of the newest deployment, which may have failed without it.
const listSQL = `
SELECT CASE s.kind WHEN 'repository' THEN s.scope ELSE '' END, CASE s.kind WHEN 'environment' THEN s.scope ELSE '' END, s.name, s.version, s.set_by, s.set_at,
       CASE WHEN coalesce(live.version, next.version) IS NULL THEN coalesce(used.jobs, '{}')
            ELSE ARRAY['release ' || coalesce(live.version, next.version)] END ||
       CASE WHEN v.variables->s.name ? 'secret' THEN ARRAY['` + usedByVariable + `'] END ||
       CASE WHEN e.settings->'backup'->'secrets' ? s.name THEN ARRAY['` + model.UsedByBackup + `'] END ||
       CASE WHEN e.settings->'access'->>'password_secret' = s.name THEN ARRAY['` + model.UsedByAccess + `'] END,
       live.id IS NOT NULL AND NOT forge.runs_with(live.*, s.name, s.version)
  FROM forge.secrets s
  LEFT JOIN forge.environments e ON s.kind = 'environment' AND e.name = s.scope AND NOT e.deleted
  LEFT JOIN forge.variables v ON s.kind = 'environment' AND v.environment = s.scope
  LEFT JOIN forge.rollouts live ON live.id = e.live AND live.revision->'service'->'secrets' ? s.name
  LEFT JOIN LATERAL (
    SELECT r.version FROM forge.rollouts r
     WHERE r.revision->'service'->'secrets' ? s.name AND r.id IN (
             (SELECT forge.last_served(e.name) FROM forge.rollouts WHERE id = e.live AND action = 'stop'),
             (SELECT CASE WHEN n.action = 'deploy' THEN n.id END FROM forge.rollouts n
               WHERE n.environment = e.name AND n.ordinal > e.since ORDER BY n.ordinal DESC LIMIT 1))
     ORDER BY r.ordinal LIMIT 1) next ON true
  LEFT JOIN (
    SELECT r.name AS repository, n.name, array_agg(DISTINCT 'job ' || (j->>'name')) AS jobs
      FROM forge.repositories r, LATERAL (SELECT plan FROM forge.builds b WHERE b.repository_id = r.id ORDER BY b.number DESC LIMIT 50) b,
           jsonb_path_query(b.plan, '$.run.jobs[*]') j, jsonb_array_elements_text(j->'secrets') n(name)
     WHERE r.removed_at IS NULL AND r.name IN (SELECT scope FROM forge.secrets WHERE kind = 'repository' AND ($1 = '' OR (kind, scope) = ($1, $2)))
     GROUP BY 1, 2) used ON s.kind = 'repository' AND (used.repository, used.name) = (s.scope, s.name)
 WHERE NOT s.removed AND s.kind IN ('repository', 'environment') AND ($1 = '' OR (s.kind, s.scope) = ($1, $2))
 ORDER BY s.kind, s.scope, s.name`

// read lists the secrets of a scope. For the zero scope, it lists all secrets that users have set.
func (s *Secrets) read(ctx context.Context, scope vault.Scope) (list []model.Secret, err error) {
	err = s.host.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &list, listSQL, scope.Kind, scope.Name) })
	return list, err
}

func (s *Secrets) list(_ http.ResponseWriter, r *http.Request) (_ int, doc model.List, err error) {
	var scope vault.Scope
	if asked := (model.Scope{Repository: r.URL.Query().Get("repository"), Environment: r.URL.Query().Get("environment")}); asked != (model.Scope{}) {
		if scope, err = checkScope(asked); err != nil {
			return 0, doc, err
		}
	}
	all, err := s.read(r.Context(), scope)
	who := access.CallerOf(r.Context())
	all = slices.DeleteFunc(all, func(x model.Secret) bool {
		return !who.MayOn(access.SecretRead, permissionName(who, access.SecretRead, x.Scope))
	})
	return http.StatusOK, model.List{Meta: meta("SecretList"), Secrets: append([]model.Secret{}, all...)}, err
}

// checkRequest performs the checks that are common to setting and removing secrets, and describes the request for the audit log.
func (s *Secrets) checkRequest(ctx context.Context, asked model.Scope, names []string) (vault.Scope, error) {
	scope, err := checkScope(asked)
	if err != nil {
		return scope, err
	}
	if len(names) == 0 || len(names) > maxAtOnce {
		return scope, model.ErrInvalid.Because("a request must have 1 to %d secrets", maxAtOnce).Hinted("send them in several requests")
	}
	for _, name := range names {
		if err := model.CheckName(name); err != nil {
			return scope, err
		}
	}
	access.Describe(ctx, asked.String(), strings.Join(names, ", "))
	return scope, nil
}

// named returns the secrets of a scope that have one of the names.
func (s *Secrets) named(ctx context.Context, scope vault.Scope, names []string) ([]model.Secret, error) {
	all, err := s.read(ctx, scope)
	return append([]model.Secret{}, slices.DeleteFunc(all, func(x model.Secret) bool { return !slices.Contains(names, x.Name) })...), err
}

func (s *Secrets) set(w http.ResponseWriter, r *http.Request) (_ int, doc model.Change, err error) {
	var in model.SetRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, withoutQuotes(err)
	}
	ctx, names := r.Context(), slices.Sorted(maps.Keys(in.Values))
	scope, err := s.checkRequest(ctx, in.Scope, names)
	if err != nil {
		return 0, doc, err
	}
	for _, name := range names {
		if err := model.CheckValue(name, in.Values[name]); err != nil {
			return 0, doc, err
		}
	}
	if err := s.checkNewValues(ctx, scope, in.Values, names, r.URL.Query().Get(replaceBackupKeys) == "true"); err != nil {
		return 0, doc, err
	}
	if in.ScopeMustExist {
		if err := s.requireScope(ctx, scope); err != nil {
			return 0, doc, err
		}
	}
	changed, err := s.Vault.PutIf(ctx, scope, in.Values, store.Text(access.CallerOf(ctx).String(), 256),
		func(name string, version int64) error {
			if expected, given := in.Expect[name]; given && expected != version {
				return model.ErrChanged.Because("somebody else has changed %s meanwhile", name)
			}
			return nil
		})
	if err != nil {
		return 0, doc, err
	}
	doc = model.Change{
		Meta: meta("SecretChange"), Unchanged: slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(changed, name) }),
	}
	if doc.Secrets, err = s.named(ctx, scope, names); err != nil {
		return 0, doc, err
	}
	doc.Warnings, err = s.obstacles(ctx, scope)
	doc.Warnings = append(doc.Warnings, masking.Warnings(in.Values)...)
	return http.StatusOK, doc, err
}

const scopeExistsSQL = `
SELECT CASE $1 WHEN 'repository' THEN EXISTS (SELECT FROM forge.repositories WHERE name = $2 AND removed_at IS NULL)
               ELSE EXISTS (SELECT FROM forge.environments WHERE NOT deleted
                              AND (name = $2 OR settings ? 'previews' AND split_part(name, '/', 1) || '/previews' = $2)) END`

func (s *Secrets) requireScope(ctx context.Context, scope vault.Scope) error {
	var exists bool
	err := s.host.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &exists, scopeExistsSQL, scope.Kind, scope.Name) })
	if err == nil && !exists {
		return access.ErrNotFound.Because("the fleet has no %s %s, so nothing was stored", scope.Kind, scope.Name).
			Hinted("check its spelling, or create it first")
	}
	return err
}

// oldKeepersSQL lists the hosts of an environment whose keepers cannot take stored secrets.
const oldKeepersSQL = `
SELECT h.name FROM forge.environments e JOIN forge.hosts h ON to_jsonb(h.labels) @> (e.settings->'hosts')
 WHERE $1 = 'environment' AND e.name = $2 AND NOT e.deleted AND h.last_seen IS NOT NULL AND 'stored-secrets' <> ALL (h.capabilities) ORDER BY 1 LIMIT 10`

// obstacles returns warnings that explain why no job or service can receive a scope's secrets yet. A scope that does not exist is
// only a warning. Its first build or rollout starts as soon as it is created, so users must be able to store secrets before that.
func (s *Secrets) obstacles(ctx context.Context, scope vault.Scope) ([]string, error) {
	var exists, trusted bool
	var oldKeepers []string
	err := s.host.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &exists, scopeExistsSQL, scope.Kind, scope.Name)
		query.Row(b, &trusted, anyTrustedSQL)
		query.Column(b, &oldKeepers, oldKeepersSQL, scope.Kind, scope.Name)
	})
	warnings := []string{}
	if !exists {
		warnings = append(warnings, fmt.Sprintf("the fleet has no %s %s yet; check its spelling", scope.Kind, scope.Name))
	}
	if scope.Kind == vault.Repository && !trusted {
		warnings = append(warnings, "no trusted agent exists, so jobs that name a stored secret wait; "+trustFix)
	}
	if len(oldKeepers) > 0 {
		warnings = append(warnings, fmt.Sprintf("the keeper of %s is too old for stored secrets, so deployments and restarts that name one are refused, "+
			"and a rollback uses that host's files; upgrade it: forgeyard fleet upgrade BINARY --restart-keepers", strings.Join(oldKeepers, ", ")))
	}
	return warnings, err
}

func (s *Secrets) remove(w http.ResponseWriter, r *http.Request) (_ int, doc model.Change, err error) {
	var in model.RemoveRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, withoutQuotes(err)
	}
	scope, err := s.checkRequest(r.Context(), in.Scope, in.Names)
	if err != nil {
		return 0, doc, err
	}
	if err := s.checkRemovalOrRevert(r.Context(), scope, in.Names); err != nil {
		return 0, doc, err
	}
	doc = model.Change{Meta: meta("SecretChange"), Warnings: []string{}}
	if doc.Secrets, err = s.named(r.Context(), scope, in.Names); err != nil {
		return 0, doc, err
	}
	for _, name := range in.Names {
		i := slices.IndexFunc(doc.Secrets, func(x model.Secret) bool { return x.Name == name })
		if i < 0 {
			return 0, doc, access.ErrNotFound.Because("%s %s has no secret %s; nothing was removed", scope.Kind, scope.Name, name).
				Hinted("see: forgeyard secret list")
		}
		switch users := strings.Join(doc.Secrets[i].UsedBy, ", "); users {
		case "":
		case model.UsedByAccess:
			doc.Warnings = append(doc.Warnings, fmt.Sprintf("%s is used by %s; no password is accepted without it", name, users))
		case model.UsedByBackup:
			doc.Warnings = append(doc.Warnings, fmt.Sprintf("%s is used by %s; backups and restores fail without it", name, users))
		default:
			doc.Warnings = append(doc.Warnings, fmt.Sprintf("%s is used by %s; processes keep its value, but the next start fails without it", name, users))
		}
	}
	if err := checkNotPassed(doc.Secrets); err != nil {
		return 0, doc, err
	}
	_, err = s.Vault.Remove(r.Context(), scope, in.Names)
	return http.StatusOK, doc, err
}

// checkNotPassed refuses the removal of a secret that a service receives through `env var set`. Removing it would make
// every later rollout fail, and no file would point to the cause. The given secrets must all belong to the same owner.
func checkNotPassed(secrets []model.Secret) error {
	var passed []string
	for _, x := range secrets {
		if slices.Contains(x.UsedBy, usedByVariable) {
			passed = append(passed, x.Name)
		}
	}
	if len(passed) == 0 {
		return nil
	}
	environment := secrets[0].Environment
	return errPassed.Because("`env var set` has made %s a variable of %s, so that environment's next rollout would fail without the secret; "+
		"nothing was removed",
		strings.Join(passed, ", "), environment).
		Hinted("repeat the command after: forgeyard env var unset %s %s", environment, strings.Join(passed, " "))
}
