// This file lists the commits between two builds, from this daemon's Git mirror.

package api

import (
	"context"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	maxChanges = 100
	// changesTimeout limits listing the commits between two builds. It allows for a Git fetch, in case this daemon's mirror lacks them.
	changesTimeout = 8 * time.Second
)

func (a API) changesRoute() access.Route {
	return access.Route{
		Method: http.MethodGet, Pattern: "/v1/builds/{id}/changes", Permission: access.BuildRead, Handler: access.JSON(a.changes),
		Doc: &access.Doc{Summary: "The commits between an earlier build and this one", Response: access.JSONOf[model.Changes](), Parameters: []access.Parameter{
			access.Query[string]("since", "The id of a build of the same repository."),
		}},
	}
}

func (a API) changes(_ http.ResponseWriter, r *http.Request) (_ int, doc model.Changes, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), changesTimeout)
	defer cancel()
	to, err := a.build(ctx, r.PathValue("id"))
	if err != nil {
		return 0, doc, err
	}
	from, err := a.build(ctx, r.URL.Query().Get("since"))
	if err != nil {
		return 0, doc, err
	}
	if from.Repository != to.Repository {
		return 0, doc, access.ErrBadRequest.Because("since: build %s does not belong to the repository %s", from.ID, to.Repository)
	}
	var repository int64
	var forgeName string
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT r.id, r.forge FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id WHERE b.id = $1`, to.ID).
			QueryRow(func(row pgx.Row) error { return row.Scan(&repository, &forgeName) })
	})
	if err != nil {
		return 0, doc, err
	}
	f := a.Forges[forgeName]
	if f == nil {
		return 0, doc, model.ErrNoForge.Because("this daemon has no forge named %s", forgeName)
	}
	remote, err := f.Remote(ctx, to.Repository)
	var ends [2]git.Commit
	for i, b := range []model.Build{from, to} {
		if err == nil {
			ends[i], err = a.Git.Mirror(repository, "").Commit(ctx, remote, b.Commit, 0)
		}
	}
	doc = model.Changes{Meta: meta("Changes"), Repository: to.Repository, From: from.Commit, To: to.Commit}
	if err == nil {
		doc.Commits, doc.More, err = ends[1].Compare(ctx, ends[0], maxChanges)
	}
	if err != nil {
		return 0, doc, model.ErrUnreadable.Because("the commits of %s cannot be read: %v", to.Repository, err)
	}
	doc.Commits = append([]model.ChangedCommit{}, doc.Commits...)
	return http.StatusOK, doc, nil
}
