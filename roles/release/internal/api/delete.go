// This file deletes releases, one or many. The SQL function forge.delete_release decides which releases a channel still needs.

package api

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// delete deletes a release. Deleting it again also succeeds, for as long as the database still has the deleted release's row.
func (a api) delete(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.DeleteRequest
	project, version := r.PathValue("project"), r.PathValue("version")
	access.Describe(r.Context(), "release/"+project+"/"+version, "")
	if err := model.CheckName("project", project); err != nil {
		return 0, nil, err
	}
	err := model.CheckVersion(version)
	if err == nil && r.ContentLength != 0 {
		err = access.ReadJSON(w, r, &in)
	}
	if err != nil {
		return 0, nil, err
	}
	var found []model.Need
	err = a.write(r.Context(), func(b *pgx.Batch) {
		query.Rows(b, &found, pgx.RowToStructByPos[model.Need], `SELECT version, coalesce(forge.delete_release(project, version, $3, $4), '')
			FROM forge.releases WHERE project = $1 AND version = $2`, project, version, !in.GiveUpRollback, caller(r))
	})
	switch {
	case err != nil:
		return 0, nil, err
	case len(found) == 0:
		return 0, nil, noRelease(project, version)
	case found[0].Why != "":
		return 0, nil, model.ErrNeeded.Because("release %s %s was not deleted: %s", project, version, found[0].Why).
			Hinted("promote another release first; if this release is kept only for a rollback, add --give-up-rollback")
	}
	return http.StatusOK, deletion(project, found), nil
}

// pruneBatch is how many releases one transaction of a prune looks at.
const pruneBatch = 500

// pruneSQL deletes a project's releases oldest first, so that concurrent prunes lock rows in the same
// order. The seemingly redundant "ORDER BY project" and the use of BETWEEN instead of = are deliberate.
// They make PostgreSQL use the index on the project instead of scanning all projects' releases.
const pruneSQL = `
SELECT version, coalesce(CASE WHEN $5 THEN forge.release_needed(project, version, true) ELSE forge.delete_release(project, version, true, $6) END, ''), ordinal
  FROM (SELECT project, version, ordinal FROM forge.releases
         WHERE (project, ordinal) > ($1, $7) AND project <= $1 AND deleted_at IS NULL
           AND ordinal <= (SELECT ordinal FROM forge.releases WHERE project BETWEEN $1 AND $1 AND deleted_at IS NULL
                            ORDER BY project DESC, ordinal DESC OFFSET $2 LIMIT 1)
           AND created_at <= coordination.clock() - make_interval(secs => $3) AND ($4::text[] IS NULL OR version = ANY ($4))
         ORDER BY project, ordinal LIMIT $8) oldest`

var pruneAfterParameter = access.Query[string]("after",
	"Prune only one batch. Leave this empty for the first batch, and then pass the value of next from the previous response.")

// prune deletes in batches and commits each one separately, so that an interruption loses no progress.
func (a api) prune(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.PruneRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	keep, age, err := pruneRule(in)
	if err != nil {
		return 0, nil, err
	}
	after, asked := int64(math.MinInt64), r.URL.Query()
	if text := asked.Get("after"); text != "" {
		if after, err = strconv.ParseInt(text, 10, 64); err != nil {
			return 0, nil, access.ErrBadRequest.Because("the parameter `after` must be empty, or the value of `next` from the previous response")
		}
	}
	type row struct {
		model.Need
		Ordinal int64
	}
	var found []model.Need
	var next string
	// If the request lists versions, read no more rows than it lists, so that the search stops once it has found them all.
	limit := min(pruneBatch, cmp.Or(len(in.Versions), pruneBatch))
	for {
		var batch []row
		err = a.write(r.Context(), func(b *pgx.Batch) {
			query.AvoidSorts(b)
			query.Rows(b, &batch, pgx.RowToStructByPos[row], pruneSQL, in.Project, keep, age.Seconds(), in.Versions, in.DryRun, caller(r), after, limit)
		})
		if err != nil {
			break
		}
		for _, release := range batch {
			found, after = append(found, release.Need), release.Ordinal
		}
		if len(batch) < pruneBatch || len(found) == len(in.Versions) {
			break
		}
		if asked.Has("after") {
			next = strconv.FormatInt(after, 10)
			break
		}
	}
	doc := deletion(in.Project, found)
	doc.DryRun, doc.Next = in.DryRun, next
	access.Describe(r.Context(), "release/"+in.Project,
		fmt.Sprintf("dry run: %t, releases: %d (%.500s)", in.DryRun, len(doc.Deleted), strings.Join(doc.Deleted, " ")))
	return http.StatusOK, doc, err
}

func pruneRule(in model.PruneRequest) (keep int, age time.Duration, err error) {
	if in.Keep == nil && in.OlderThan == "" {
		return 0, 0, access.ErrBadRequest.Because("a request to prune releases must set keep or older_than")
	}
	if in.Keep != nil {
		if keep = *in.Keep; keep < 0 {
			return 0, 0, access.ErrBadRequest.Because("the field `keep` must not be negative")
		}
	}
	if in.OlderThan != "" {
		if age, err = time.ParseDuration(in.OlderThan); err != nil || age <= 0 {
			return 0, 0, access.ErrBadRequest.Because("older_than must be a positive duration, such as 720h")
		}
	}
	if err := model.CheckName("project", in.Project); err != nil {
		return 0, 0, err
	}
	for _, version := range in.Versions {
		if err := model.CheckVersion(version); err != nil {
			return 0, 0, err
		}
	}
	return keep, age, nil
}

// deletion builds the response to a delete or prune request. It lists a release as deleted if its Why field is empty, and as still needed otherwise.
func deletion(project string, found []model.Need) model.Deletion {
	doc := model.Deletion{Meta: meta("ReleaseDeletion"), Project: project, Deleted: []string{}, Needed: []model.Need{}}
	for _, n := range found {
		if n.Why == "" {
			doc.Deleted = append(doc.Deleted, n.Version)
		} else {
			doc.Needed = append(doc.Needed, n)
		}
	}
	return doc
}

func noRelease(project, version string) *access.Fault {
	return access.ErrNotFound.Because("no release %s %s", project, version).Hinted("list them with: forgeyard release list %s", project)
}

// whoDeleted describes who deleted a release and which publishers still have its files. It returns "" if no deleted
// release has the version.
func (a api) whoDeleted(ctx context.Context, project, version string) (string, error) {
	var found []string
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &found, pgx.RowTo[string], `
			SELECT format('release %s %s was deleted by %s', project, version, deleted_by) || coalesce((
			         SELECT string_agg(format('; its files are still at %s: %s', publisher, coalesce(nullif(detail, ''), 'being removed')), ''
			         	ORDER BY publisher)
			           FROM forge.removals x WHERE (x.project, x.version) = (r.project, r.version)), '')
			  FROM forge.releases r WHERE project = $1 AND version = $2 AND deleted_at IS NOT NULL`, project, version)
	})
	return strings.Join(found, ""), err
}
