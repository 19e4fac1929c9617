// This file adds, changes, removes and reads repositories.

package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const repositoriesSQL = `
SELECT name, forge, rights, default_branch, added_by, added_at, webhook, hinted_at, polled_at, error, failing_since, last_build,
       (SELECT jsonb_agg(jsonb_build_object('name', s.name, 'cron', s.cron, 'zone', s.zone, 'next_at', s.next_at) ORDER BY s.name)
          FROM forge.schedules s WHERE s.repository_id = r.id)
  FROM forge.repositories r WHERE removed_at IS NULL AND $1 IN ('', name) ORDER BY name`

func (a API) repositories(ctx context.Context, name string) (all []model.Repository, err error) {
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &all, func(row pgx.CollectableRow) (r model.Repository, err error) {
			err = row.Scan(&r.Name, &r.Forge, &r.Rights, &r.DefaultBranch, &r.AddedBy, &r.AddedAt, &r.NoWebhook, &r.HookedAt, &r.PolledAt,
				&r.Error, &r.FailingSince, &r.LastBuild, &r.Schedules)
			if f := a.Forges[r.Forge]; f != nil {
				r.URL = f.URL(r.Name)
			}
			return r, err
		}, repositoriesSQL, name)
	})
	return all, err
}

func (a API) repository(ctx context.Context, name string) (model.Repository, error) {
	if err := model.CheckRepositoryName(name); err != nil {
		return model.Repository{}, err
	}
	found, err := a.repositories(ctx, name)
	if err != nil {
		return model.Repository{}, err
	}
	if len(found) == 0 {
		return model.Repository{}, model.ErrNoRepository.Because("no repository %s", name)
	}
	found[0].Meta = meta("Repository")
	return found[0], nil
}

func (a API) forgeNames() []string {
	names := slices.AppendSeq([]string{}, maps.Keys(a.Forges))
	slices.Sort(names)
	return names
}

func (a API) listRepositories(_ http.ResponseWriter, r *http.Request) (int, model.RepositoryList, error) {
	all, err := a.repositories(r.Context(), "")
	mine := access.CallerOf(r.Context()).Scopes(access.BuildRead)
	all = slices.DeleteFunc(all, func(repo model.Repository) bool { return !mine.Cover(repo.Name) })
	return http.StatusOK, model.RepositoryList{Meta: meta("RepositoryList"), Repositories: all, Forges: a.forgeNames()}, err
}

func (a API) showRepository(_ http.ResponseWriter, r *http.Request) (int, model.Repository, error) {
	repo, err := a.repository(r.Context(), r.PathValue("name"))
	return http.StatusOK, repo, err
}

// addSQL adds a repository. A re-added repository continues its old build numbers, so that no version is released
// twice. $6 is true if the caller's permissions cover only some repositories. Such a caller may not choose secrets
// or agent pools, so the repository gets no secrets and keeps the pools that it had before its removal, if any.
const addSQL = `
INSERT INTO forge.repositories (name, forge, rights, added_by, webhook, last_build)
VALUES ($1, $2, $3::jsonb || $4::jsonb || CASE WHEN NOT $6 THEN '{}' ELSE '{"secrets": []}' || coalesce((
          SELECT jsonb_strip_nulls(jsonb_build_object('pool', rights->'pool', 'fork_pool', rights->'fork_pool'))
            FROM forge.repositories WHERE lower(name) = lower($1) ORDER BY id DESC LIMIT 1), '{}') END,
        $5, 'it is being installed', (SELECT coalesce(max(last_build), 0) FROM forge.repositories WHERE name = $1))
ON CONFLICT DO NOTHING`

// add adds a repository. Adding one that exists sets the given rights and reinstalls the webhook.
func (a API) add(w http.ResponseWriter, r *http.Request) (status int, repo model.Repository, err error) {
	var in model.AddRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, repo, err
	}
	ctx, f := r.Context(), a.Forges[in.Forge]
	describe(ctx, in.Name, in)
	if err := model.CheckRepositoryName(in.Name); err != nil {
		return 0, repo, err
	}
	if err := a.mayGrant(ctx, in.Rights); err != nil {
		return 0, repo, err
	}
	if err := a.available(); err != nil {
		return 0, repo, err
	}
	if f == nil {
		return 0, repo, model.ErrNoForge.Because("this daemon has no forge named %.64q; its forges are: %s",
			in.Forge, cmp.Or(strings.Join(a.forgeNames(), ", "), "none"))
	}
	if f.API != nil && strings.Count(in.Name, "/") != 1 {
		return 0, repo, model.ErrInvalid.Because("%s is not OWNER/NAME", in.Name).Hinted("write it as the forge does, like acme/shop")
	}
	if err := a.refuseOtherSpelling(ctx, f, in.Name); err != nil {
		return 0, repo, err
	}
	if err := a.Git.Usable(ctx); err != nil {
		return 0, repo, model.ErrNotAvailable.Because("%v", err).Hinted("install git %s or later on every daemon's host", git.LeastVersion)
	}
	if _, err := a.listRefs(ctx, f, in.Name); err != nil {
		return 0, repo, model.ErrUnreadable.Because("%s cannot be read: %.600v", f.URL(in.Name), err)
	}
	var added int64
	rights := model.DefaultRights()
	rights.PreferTrusted = true
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Affected(b, &added, addSQL, in.Name, in.Forge, rights, in.Rights.Resolve(rights), caller(r),
			!access.CallerOf(ctx).May(access.RepoManage))
	})
	if err == nil {
		repo, err = a.repository(ctx, in.Name)
	}
	switch {
	case err != nil:
		return 0, repo, err
	case repo.Forge != in.Forge:
		return 0, repo, model.ErrExists.Because("the fleet already builds a repository %s from the forge %s", in.Name, repo.Forge).
			Hinted("remove that one first: forgeyard repo remove %s", in.Name)
	}
	if _, err := a.Store.Exec(ctx, `UPDATE forge.repositories SET webhook = $2 WHERE name = $1 AND removed_at IS NULL`,
		in.Name, a.installHook(ctx, f, in.Name)); err != nil {
		return 0, repo, err
	}
	status = http.StatusOK
	if added > 0 {
		status = http.StatusCreated
	}
	repo, err = a.grant(ctx, in.Name, in.Rights)
	return status, repo, err
}

// refuseOtherSpelling refuses a name that differs from an existing repository's only in case. GitHub and Gitea ignore case, so the repository would be built
// twice.
func (a API) refuseOtherSpelling(ctx context.Context, f *forge.Forge, name string) error {
	if f.API == nil {
		return nil
	}
	all, err := a.repositories(ctx, "")
	for _, r := range all {
		if r.Forge == f.Name && r.Name != name && strings.EqualFold(r.Name, name) {
			return model.ErrExists.Because("the fleet already builds %s under the name %s", name, r.Name).Hinted("write its name as %s", r.Name)
		}
	}
	return err
}

func (a API) listRefs(ctx context.Context, f *forge.Forge, name string) (git.Refs, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, forgeTimeout, fmt.Errorf("no answer within %s", forgeTimeout))
	defer cancel()
	remote, err := f.Remote(ctx, name)
	if err != nil {
		return git.Refs{}, err
	}
	return a.Git.List(ctx, remote, git.Fingerprint{})
}

// installHook installs the repository's webhook at the forge. It returns the reason if that is not possible, and "" on
// success. Polling works without a webhook.
func (a API) installHook(ctx context.Context, f *forge.Forge, name string) string {
	secret, err := f.HookSecret()
	switch {
	case f.API == nil:
		return "plain Git has none to install"
	case err != nil:
	case secret == "":
		return "the forge has no secret in the configuration"
	case a.PublicURL == "":
		return "api.public_url is not set"
	default:
		ctx, cancel := context.WithTimeout(ctx, forgeTimeout)
		defer cancel()
		if err = f.API.SetHook(ctx, name, a.PublicURL+hookPath+name, secret); err == nil {
			return ""
		}
	}
	return store.Text("installing it failed: "+err.Error(), 500)
}

// describe adds the request to the audit record. That is safe, because a request contains only the names of secrets.
func describe[T any](ctx context.Context, repository string, request T) {
	detail, _ := json.Marshal(request) // It was decoded from JSON, so encoding cannot fail.
	access.Describe(ctx, "repository/"+repository, string(detail))
}

func (a API) set(w http.ResponseWriter, r *http.Request) (_ int, repo model.Repository, err error) {
	var in model.RightsRequest
	ctx, name := r.Context(), r.PathValue("name")
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, repo, err
	}
	describe(ctx, name, in)
	if err = a.mayGrant(ctx, in); err == nil {
		_, err = a.repository(ctx, name)
	}
	if err == nil {
		repo, err = a.grant(ctx, name, in)
	}
	return http.StatusOK, repo, err
}

// grant updates a repository's rights. It also creates the release channels that the rights name, if the caller has permission to create channels.
func (a API) grant(ctx context.Context, name string, in model.RightsRequest) (model.Repository, error) {
	if in.Releases != nil {
		for _, right := range *in.Releases {
			if right.Channel == "" || !access.CallerOf(ctx).MayOn(access.ReleaseManage, access.Project(right.Project)+right.Channel) {
				continue
			}
			if err := a.EnsureChannel(ctx, right.Project, right.Channel); err != nil {
				return model.Repository{}, err
			}
		}
	}
	if err := a.storeRights(ctx, name, in); err != nil {
		return model.Repository{}, err
	}
	a.Bus.Notify(events.Sources)
	a.Bus.Notify(events.Builds)
	return a.repository(ctx, name)
}

// storeRights applies a request under the row's lock, so that an addition cannot undo a concurrent revocation.
func (a API) storeRights(ctx context.Context, name string, in model.RightsRequest) error {
	const named = ` WHERE name = $1 AND removed_at IS NULL`
	return a.Store.Tx(ctx, func(ctx context.Context, tx pgx.Tx) error {
		var present model.Rights
		err := tx.QueryRow(ctx, `SELECT rights FROM forge.repositories`+named+` FOR NO KEY UPDATE`, name).Scan(&present)
		if errors.Is(err, pgx.ErrNoRows) {
			return model.ErrNoRepository.Because("no repository %s", name)
		} else if err != nil {
			return err
		}
		change := in.Resolve(present)
		if err := change.Check(); err != nil {
			return err
		}
		var other string // A preview is named after the number of its pull request, which two repositories would share.
		err = tx.QueryRow(ctx, `SELECT coalesce(min(name), '') FROM forge.repositories
			WHERE name <> $1 AND removed_at IS NULL AND rights->>'previews' = nullif($2, '')`, name, in.Previews).Scan(&other)
		if err != nil {
			return err
		} else if other != "" {
			return model.ErrExists.Because("another repository has the previews of %s already", *in.Previews).
				Hinted("first take them from it with --previews ''; see: forgeyard repo list")
		}
		_, err = tx.Exec(ctx, `UPDATE forge.repositories SET rights = rights || $2`+named, name, change)
		return err
	})
}

func (a API) remove(w http.ResponseWriter, r *http.Request) (_ int, repo model.Repository, err error) {
	var in model.RemoveRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, repo, err
	}
	ctx := r.Context()
	access.Describe(ctx, "repository/"+in.Name, "")
	if repo, err = a.repository(ctx, in.Name); err != nil {
		return 0, repo, err
	}
	if _, err := a.Store.Exec(ctx, `UPDATE forge.repositories SET removed_at = coordination.clock()
		WHERE name = $1 AND removed_at IS NULL`, in.Name); err != nil {
		return 0, repo, err
	}
	a.Bus.Notify(events.Sources)
	a.Bus.Notify(events.Builds)
	if f := a.Forges[repo.Forge]; f != nil && f.API != nil && repo.NoWebhook == "" {
		ctx, cancel := context.WithTimeout(ctx, forgeTimeout)
		defer cancel()
		if err := f.API.SetHook(ctx, repo.Name, a.PublicURL+hookPath+repo.Name, ""); err != nil {
			repo.Error = store.Text("its webhook could not be removed: "+err.Error(), 500)
		}
	}
	return http.StatusOK, repo, nil
}
