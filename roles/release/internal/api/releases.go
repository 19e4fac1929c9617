// This file creates, lists and shows releases.

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

func (a api) create(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.CreateRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	return a.store(r.Context(), store.FenceIn(r.Context()), in)
}

// store creates the release. If the version already exists with the same files, it returns that release.
func (a api) store(ctx context.Context, fence store.Fence, in model.CreateRequest) (int, any, error) {
	target := "release/" + in.Project + "/" + in.Version
	access.Describe(ctx, target, "")
	if err := model.CheckName("project", in.Project); err != nil {
		return 0, nil, err
	}
	if err := model.CheckVersion(in.Version); err != nil {
		return 0, nil, err
	}
	if err := in.Commit.Check(); err != nil {
		return 0, nil, err
	}
	if err := model.CheckImageName(in.ImageName); err != nil {
		return 0, nil, err
	}
	deleted, err := a.whoDeleted(ctx, in.Project, in.Version)
	if err != nil {
		return 0, nil, err
	}
	if deleted != "" {
		return 0, nil, model.ErrDeleted.Because("%s", deleted).Hinted("a version that was once promoted cannot be used again; choose a new one")
	}
	recent, err := a.recentFiles(ctx, in.Project)
	if err != nil {
		return 0, nil, err
	}
	files, created, err := a.insertRelease(ctx, fence, in, recent)
	if errors.Is(err, errHolderDeleted) {
		files, created, err = a.insertRelease(ctx, fence, in, recentFiles{})
	}
	if err != nil {
		return 0, nil, err
	}
	access.Describe(ctx, target, fmt.Sprintf("files: %d, run: %s", len(files), cmp.Or(in.Run, "none")))
	stored, err := a.release(ctx, in.Project, in.Version)
	switch {
	case err != nil || created:
		return http.StatusCreated, stored, err
	case !slices.Equal(stored.Files, files):
		return 0, nil, model.ErrExists.Because("release %s %s exists with other files (%s)", in.Project, in.Version, difference(stored.Files, files)).
			Hinted("a release never changes; choose a new version")
	}
	return http.StatusOK, stored, nil
}

var errHolderDeleted = errors.New("a release that shares some of these files is being deleted")

// insertRelease checks the request's files, and writes the release unless its version exists.
func (a api) insertRelease(
	ctx context.Context, fence store.Fence, in model.CreateRequest, recent recentFiles,
) (files []model.File, created bool, err error) {
	var image *model.Image
	if files, err = a.filesOf(ctx, in, recent); err == nil && in.Image != "" {
		image, err = a.describeImage(ctx, files, in.Image, recent)
	}
	if err != nil {
		return nil, false, err
	}
	var runs []string
	var held bool
	err = a.writeBehind(ctx, fence, func(b *pgx.Batch) {
		// Lock the run against deletion. Until the release is inserted, the run is the only reference that
		// keeps its image layers from being garbage-collected.
		query.Rows(b, &runs, pgx.RowTo[string], `SELECT id FROM forge.runs WHERE id = $1 FOR KEY SHARE`, in.Run)
		b.Queue(insertReleaseSQL, in.Project, in.Version, files, in.Run, access.CallerOf(ctx).String(), in.Commit, image, recent.holdersOf(in.Files),
			in.ImageName).QueryRow(func(row pgx.Row) error { return row.Scan(&held, &created) })
	})
	switch {
	case err != nil:
	case in.Run != "" && len(runs) == 0:
		err = errRunDeleted
	case !held:
		err = errHolderDeleted
	}
	return files, created, err
}

const insertReleaseSQL = `
WITH holders AS MATERIALIZED (SELECT forge.hold_releases($8) AS held),
inserted AS (
  INSERT INTO forge.releases (project, version, files, run_id, created_by, commit, image, image_name)
  SELECT $1, $2, $3, nullif($4, ''), $5, $6, $7, nullif($9, '') FROM holders WHERE held AND ($4 = '' OR EXISTS (SELECT FROM forge.runs WHERE id = $4))
  ON CONFLICT DO NOTHING RETURNING 1)
SELECT held, EXISTS (TABLE inserted) FROM holders`

// filesOf returns the request's files, checked, stored and sorted by name.
func (a api) filesOf(ctx context.Context, in model.CreateRequest, recent recentFiles) ([]model.File, error) {
	if a.Files == nil {
		return nil, model.ErrNoStore
	}
	files := slices.Clone(in.Files)
	for i := range files {
		files[i].Mode = cmp.Or(files[i].Mode, model.Regular)
	}
	switch {
	case in.Run != "":
		more, err := a.copyRun(ctx, in.Run, in.Artifacts)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	case len(in.Artifacts) > 0:
		return nil, access.ErrBadRequest.Because("outputs can be selected only together with a run")
	}
	if err := model.CheckFiles(files); err != nil {
		return nil, err
	}
	stored, err := a.protect(ctx, in.Files, recent)
	if err != nil {
		return nil, err
	}
	for i, f := range in.Files {
		if files[i].Size = stored[f.Digest].Size; f.Size != 0 && f.Size != files[i].Size {
			return nil, model.ErrFiles.Because("file %q has %d bytes, not %d", f.Name, files[i].Size, f.Size)
		}
	}
	files, err = a.expandImages(ctx, files)
	slices.SortFunc(files, func(x, y model.File) int { return cmp.Compare(x.Name, y.Name) })
	return files, err
}

// renewable wraps the part of the artifact store that keeps release files permanently, and adds access to the artifact store's clock.
type renewable struct {
	artifact.Kept
	store artifact.Store
}

func (r renewable) Now(ctx context.Context) (time.Time, error) { return r.store.Now(ctx) }

// difference names one file that differs between the two lists, or returns "" if none does.
func difference(stored, given []model.File) string {
	for _, f := range slices.Concat(given, stored) {
		if !slices.Contains(stored, f) || !slices.Contains(given, f) {
			return fmt.Sprintf("%q differs", f.Name)
		}
	}
	return ""
}

const releaseSQL = `
SELECT r.ordinal, r.project, r.version, jsonb_array_length(r.files), (SELECT sum((f->>'size')::bigint) FROM jsonb_array_elements(r.files) f)::bigint,
       coalesce(r.run_id, ''), r.created_by, r.created_at, r.commit, coalesce(r.image_name, ''),
       coalesce(r.commit->>'title', (SELECT b.title FROM forge.builds b WHERE b.run_id = r.run_id LIMIT 1), ''),
       ARRAY(SELECT c.name FROM forge.channels c WHERE (c.project, c.version) = (r.project, r.version) ORDER BY c.name)
  FROM forge.releases r `

func scanRelease(row pgx.CollectableRow) (n numbered[model.Release], err error) {
	r := &n.item
	err = row.Scan(&n.ordinal, &r.Project, &r.Version, &r.FileCount, &r.Size, &r.Run, &r.CreatedBy, &r.CreatedAt, &r.Commit,
		&r.ImageName, &r.Title, &r.Channels)
	return n, err
}

func (a api) release(ctx context.Context, project, version string) (model.Release, error) {
	if err := model.CheckName("project", project); err != nil {
		return model.Release{}, err
	}
	if err := model.CheckVersion(version); err != nil {
		return model.Release{}, err
	}
	var rows []numbered[model.Release]
	var contents []struct {
		Files []model.File
		Image *model.Image
	}
	var latest []numbered[model.Promotion]
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		const of = `WHERE project = $1 AND version = $2`
		query.Rows(b, &rows, scanRelease, releaseSQL+of+` AND deleted_at IS NULL`, project, version)
		query.Structs(b, &contents, `SELECT files, image FROM forge.releases `+of, project, version)
		query.Rows(b, &latest, a.scanPromotion, promotionSQL+`WHERE p.id IN (SELECT DISTINCT ON (channel) id FROM forge.promotions `+of+`
			ORDER BY channel, ordinal DESC) ORDER BY p.channel`, project, version)
	})
	if err != nil {
		return model.Release{}, err
	}
	if len(rows) == 0 || len(contents) == 0 {
		deleted, err := a.whoDeleted(ctx, project, version)
		if deleted != "" {
			return model.Release{}, access.ErrNotFound.Because("%s", deleted).Hinted("list the others with: forgeyard release list %s", project)
		}
		if err != nil {
			return model.Release{}, err
		}
		return model.Release{}, noRelease(project, version)
	}
	r := rows[0].item
	r.Meta, r.Files, r.Image = meta("Release"), contents[0].Files, contents[0].Image
	r.Promotions, _ = cut(latest, len(latest))
	return r, nil
}

func (a api) showRelease(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	doc, err := a.release(r.Context(), r.PathValue("project"), r.PathValue("version"))
	if err == nil {
		doc.Outcomes, err = a.outcomes(r.Context(), doc.Project, doc.Version)
	}
	if err == nil {
		err = a.DB.Batch(r.Context(), func(b *pgx.Batch) {
			query.Row(b, &doc.Deployed, `SELECT EXISTS (SELECT FROM forge.rollouts
				WHERE environment >= $1 || '/' AND environment < $1 || '0' AND version = $2)`, doc.Project, doc.Version)
		})
	}
	return http.StatusOK, doc, err
}

func (a api) listReleases(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	p, err := pageOf(r)
	if err != nil {
		return 0, nil, err
	}
	project, who := r.URL.Query().Get("project"), access.CallerOf(r.Context())
	if project != "" {
		if err := model.CheckName("project", project); err != nil {
			return 0, nil, err
		}
		if err := who.Demand(access.ReleaseRead, access.Project(project)); err != nil {
			return 0, nil, err
		}
	}
	var rows []numbered[model.Release]
	err = a.DB.Batch(r.Context(), func(b *pgx.Batch) {
		query.Rows(b, &rows, scanRelease, releaseSQL+`WHERE r.deleted_at IS NULL AND $1 IN ('', r.project) AND ($2::bigint = 0 OR r.ordinal < $2)
			AND (r.project || '/') ^@ ANY ($4::text[]) ORDER BY r.ordinal DESC LIMIT $3`, project, p.after, p.limit+1, who.Scopes(access.ReleaseRead).Prefixes)
	})
	doc := model.ReleaseList{Meta: meta("ReleaseList")}
	doc.Releases, doc.Next = cut(rows, p.limit)
	return http.StatusOK, doc, err
}
