// Deleting releases, one or many. forge.delete_release decides what a channel needs.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// delete succeeds for a release that is deleted already, if its row has stayed.
func (a api) delete(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.DeleteRequest
	project, version := r.PathValue("project"), r.PathValue("version")
	access.Describe(r.Context(), "release/"+project+"/"+version, "")
	err := cmp.Or(model.CheckName("project", project), model.CheckVersion(version))
	if err == nil && r.ContentLength != 0 {
		err = access.ReadJSON(w, r, &in)
	}
	if err != nil {
		return 0, nil, err
	}
	var found []model.Need
	err = a.write(r.Context(), func(b *pgx.Batch) {
		collect(b, &found, pgx.RowToStructByPos[model.Need], `SELECT version, coalesce(forge.delete_release(project, version, $3, $4), '')
			FROM forge.releases WHERE project = $1 AND version = $2`, project, version, !in.GiveUpRollback, caller(r))
	})
	switch {
	case err != nil:
		return 0, nil, err
	case len(found) == 0:
		return 0, nil, noRelease(project, version)
	case found[0].Why != "":
		return 0, nil, model.ErrNeeded.Because("release %s %s was not deleted: %s", project, version, found[0].Why).
			Hinted("promote another release first; if only a rollback needs it, add --give-up-rollback")
	}
	return http.StatusOK, deletion(project, found), nil
}

// pruneSQL takes the oldest first, so that two prunes lock their rows in one order.
const pruneSQL = `
SELECT version, coalesce(CASE WHEN $5 THEN forge.release_needed(project, version, true) ELSE forge.delete_release(project, version, true, $6) END, '')
  FROM (SELECT * FROM (SELECT project, version, ordinal, created_at FROM forge.releases
    WHERE project = $1 AND deleted_at IS NULL ORDER BY ordinal DESC OFFSET $2) r
         WHERE created_at <= coordination.clock() - make_interval(secs => $3) AND ($4::text[] IS NULL OR version = ANY ($4))
         ORDER BY ordinal OFFSET 0) oldest`

func (a api) prune(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.PruneRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	keep, age, err := pruneRule(in)
	if err != nil {
		return 0, nil, err
	}
	var found []model.Need
	err = a.write(r.Context(), func(b *pgx.Batch) {
		collect(b, &found, pgx.RowToStructByPos[model.Need], pruneSQL, in.Project, keep, age.Seconds(), in.Versions, in.DryRun, caller(r))
	})
	if err != nil {
		return 0, nil, err
	}
	doc := deletion(in.Project, found)
	doc.DryRun = in.DryRun
	access.Describe(r.Context(), "release/"+in.Project,
		fmt.Sprintf("dry run: %t, releases: %d (%.500s)", in.DryRun, len(doc.Deleted), strings.Join(doc.Deleted, " ")))
	return http.StatusOK, doc, nil
}

func pruneRule(in model.PruneRequest) (keep int, age time.Duration, err error) {
	if in.Keep == nil && in.OlderThan == "" {
		return 0, 0, access.ErrBadRequest.Because("a prune needs keep or older_than")
	}
	if in.Keep != nil {
		if keep = *in.Keep; keep < 0 {
			return 0, 0, access.ErrBadRequest.Because("keep must not be negative")
		}
	}
	if in.OlderThan != "" {
		if age, err = time.ParseDuration(in.OlderThan); err != nil || age <= 0 {
			return 0, 0, access.ErrBadRequest.Because("older_than must be a positive duration, such as 720h")
		}
	}
	for _, version := range in.Versions {
		err = cmp.Or(err, model.CheckVersion(version))
	}
	return keep, age, cmp.Or(model.CheckName("project", in.Project), err)
}

// deletion sorts releases into those that were deleted, whose Why is empty, and those that are needed.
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

// whoDeleted says who deleted a release and which publishers still have its files; "" if no deleted release has the version.
func (a api) whoDeleted(ctx context.Context, project, version string) (string, error) {
	var found []string
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		collect(b, &found, pgx.RowTo[string], `
			SELECT format('release %s %s was deleted by %s', project, version, deleted_by) || coalesce((
			         SELECT string_agg(format('; its files are still at %s: %s', publisher, coalesce(nullif(detail, ''), 'being removed')), ''
			         	ORDER BY publisher)
			           FROM forge.removals x WHERE (x.project, x.version) = (r.project, r.version)), '')
			  FROM forge.releases r WHERE project = $1 AND version = $2 AND deleted_at IS NOT NULL`, project, version)
	})
	return strings.Join(found, ""), err
}
