// This file serves requests that read builds.

package api

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the default and the maximum number of builds on a page.
const (
	defaultLimit = 50
	maxLimit     = 500
)

const buildsSQL = `
SELECT b.ordinal, b.id, r.name, b.number, b.event, b.ref, b.commit, b.title, b.author, b.pull, coalesce(b.schedule, ''), b.due_at, coalesce(b.rerun_of, ''),
       coalesce(b.requested_by, ''), coalesce(b.approved_by, ''), coalesce(b.cancelled_by, ''), b.state, b.reason, b.warnings, coalesce(b.run_id, ''),
       b.releases, b.created_at, b.finished_at, r.forge
  FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id `

// listed is a build together with its sort position in lists.
type listed struct {
	ordinal int64
	model.Build
}

func (a API) scanBuild(row pgx.CollectableRow) (b listed, err error) {
	var forge string
	err = row.Scan(&b.ordinal, &b.ID, &b.Repository, &b.Number, &b.Event, &b.Ref, &b.Commit, &b.Title,
		&b.Author, &b.PullRequest, &b.Schedule, &b.DueAt, &b.RerunOf,
		&b.RequestedBy, &b.ApprovedBy, &b.CancelledBy, &b.State, &b.Reason, &b.Warnings, &b.Run, &b.Releases, &b.CreatedAt, &b.FinishedAt, &forge)
	a.link(&b.Build, forge)
	return b, err
}

const statusesSQL = `
SELECT s.context, s.state, s.description, s.sent = s.version, s.error
  FROM forge.builds b JOIN forge.statuses s ON (s.repository_id, s.commit, s.build) = (b.repository_id, b.commit, b.number) WHERE b.id = $1 ORDER BY s.context`

func (a API) build(ctx context.Context, id string) (model.Build, error) {
	missing := model.ErrNoBuild.Because("no build %.64q", id)
	if _, err := ulid.ParseStrict(id); err != nil {
		return model.Build{}, missing
	}
	var found []listed
	var statuses []model.Status
	var deliveries []delivery
	err := a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &found, a.scanBuild, buildsSQL+`WHERE b.id = $1`, strings.ToUpper(id))
		query.Structs(b, &statuses, statusesSQL, strings.ToUpper(id))
		query.Structs(b, &deliveries, deliveriesSQL(), strings.ToUpper(id))
	})
	if err != nil {
		return model.Build{}, err
	}
	if len(found) == 0 {
		return model.Build{}, missing
	}
	b := found[0].Build
	b.Meta, b.Statuses, b.Rollouts = meta("Build"), statuses, rolloutsOf(deliveries)
	return b, nil
}

func (a API) showBuild(_ http.ResponseWriter, r *http.Request) (int, model.Build, error) {
	b, err := a.build(r.Context(), r.PathValue("id"))
	return http.StatusOK, b, err
}

// refsNamed returns the full Git refs that a query parameter may mean, such as a branch or a tag of that name. It returns nil for an empty name.
func refsNamed(name string) []model.Ref {
	if name == "" {
		return nil
	}
	return model.RefsNamed(store.Text(name, 1024))
}

// maxNumber is the largest number that a query parameter may have.
const maxNumber = 1<<31 - 1

func (a API) listBuilds(_ http.ResponseWriter, r *http.Request) (_ int, list model.BuildList, err error) {
	ctx, q := r.Context(), r.URL.Query()
	limit, err := access.QueryInt(q, "limit", defaultLimit, maxLimit)
	if err != nil {
		return 0, list, err
	}
	number, err := access.QueryInt(q, "number", 0, maxNumber)
	if err != nil {
		return 0, list, err
	}
	after, err := access.QueryInt(q, "after", 0, maxNumber)
	if err != nil {
		return 0, list, err
	}
	name, state := q.Get("repository"), model.State(q.Get("state"))
	if state != "" && !slices.Contains(model.States(), state) {
		return 0, list, access.ErrBadRequest.Because("state: %.20q is not one of %v", string(state), model.States())
	}
	who := access.CallerOf(ctx)
	if name != "" {
		err = who.Demand(access.BuildRead, name)
	}
	if err == nil && name != "" {
		_, err = a.repository(ctx, name)
	}
	if err != nil {
		return 0, list, err
	}
	var rows []listed
	mine := who.Scopes(access.BuildRead)
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &rows, a.scanBuild,
			buildsSQL+`WHERE r.removed_at IS NULL AND $1 IN ('', r.name) AND ($2::text[] IS NULL OR b.ref = ANY ($2)) AND $3 IN ('', b.state)
			AND $4::bigint IN (0, b.number) AND ($5::bigint = 0 OR b.ordinal < $5) AND (r.name = ANY ($7::text[]) OR r.name ^@ ANY ($8::text[]))
			AND ($9 = '' OR b.run_id = $9) AND ($10 = '' OR strpos(lower(b.title || ' ' || b.author), lower($10)) > 0
				OR starts_with(b.commit, $10) OR $10 = '#' || b.number
				OR starts_with(reverse('/' || r.name || '#' || b.number), reverse('/' || $10)))
			ORDER BY b.ordinal DESC LIMIT $6`, name, refsNamed(q.Get("ref")), state, number, after, limit+1, mine.Names, mine.Prefixes,
			store.Text(q.Get("run"), 64), store.Text(q.Get("text"), 256))
	})
	list = model.BuildList{Meta: meta("BuildList"), Builds: []model.Build{}}
	if len(rows) > limit {
		rows, list.Next = rows[:limit], strconv.FormatInt(rows[limit-1].ordinal, 10)
	}
	for _, row := range rows {
		list.Builds = append(list.Builds, row.Build)
	}
	return http.StatusOK, list, err
}
