// This file reuses the files of a project's newest releases, so that the cost of a new release depends only on what has changed.

package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// recentFiles indexes the files of a project's 20 newest releases. The zero value is empty.
type recentFiles struct {
	holders map[artifactmodel.Digest]int64 // for each file, the sequence number of the newest release that contains it
	layers  []model.Layer                  // newest first
}

func (a api) recentFiles(ctx context.Context, project string) (recentFiles, error) {
	var rows []struct {
		Ordinal int64
		Digests []artifactmodel.Digest
		Layers  []model.Layer
	}
	// A digest is enough to put a file into a release, so a preview's token learns only those of previews.
	kinds, who := []bool{true, false}, access.CallerOf(ctx)
	if who.MaySomewhere(access.EnvPreview) && !who.MayOn(access.ReleaseRead, access.Project(project)) {
		kinds = kinds[:1]
	}
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &rows, `SELECT ordinal, jsonb_path_query_array(files, '$[*].digest'), coalesce(image->'layers', '[]')
			FROM unnest($2::bool[]) of_previews, LATERAL (SELECT * FROM forge.releases WHERE project = $1 AND deleted_at IS NULL
				AND (version LIKE '%' || $3) = of_previews ORDER BY ordinal DESC LIMIT 20) r ORDER BY ordinal DESC`,
			project, kinds, service.PreviewSuffix)
	})
	recent := recentFiles{holders: map[artifactmodel.Digest]int64{}}
	for _, row := range rows {
		for _, d := range row.Digests {
			recent.holders[d] = max(recent.holders[d], row.Ordinal)
		}
		for _, layer := range row.Layers {
			if !slices.Contains(recent.layers, layer) {
				recent.layers = append(recent.layers, layer)
			}
		}
	}
	return recent, err
}

// holdersOf returns the releases that contain any of these files, and so protect them from garbage collection.
func (r recentFiles) holdersOf(files []model.File) (ordinals []int64) {
	for _, f := range files {
		if ordinal, held := r.holders[f.Digest]; held && !slices.Contains(ordinals, ordinal) {
			ordinals = append(ordinals, ordinal)
		}
	}
	return ordinals
}

// layersAtOnce limits the layers that are verified at the same time, because each needs a decompressor.
const layersAtOnce = 8

// protect returns each file's blob, and keeps the blobs from being garbage-collected before the new release
// refers to them. Old blobs are rewritten, which restarts their grace period. A blob that a recent release
// already contains is not rewritten. The caller must instead lock the recent release while inserting the new one.
func (a api) protect(ctx context.Context, files []model.File, recent recentFiles) (map[artifactmodel.Digest]artifact.Blob, error) {
	if len(files) == 0 {
		return nil, nil
	}
	var digests []artifactmodel.Digest
	for _, f := range files {
		digests = append(digests, f.Digest)
	}
	var stored map[artifactmodel.Digest]artifact.Blob
	var now time.Time
	err := parallel.All(ctx, func(ctx context.Context) (err error) {
		stored, err = artifact.StatAll(ctx, a.Files, digests)
		return err
	}, func(ctx context.Context) (err error) {
		now, err = a.Blobs.Now(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	var old []model.File
	for _, f := range files {
		blob, found := stored[f.Digest]
		if !found {
			return nil, refuseFile(f, artifact.ErrMissing)
		}
		_, held := recent.holders[f.Digest]
		if !held && now.Sub(blob.Modified) >= artifact.Fresh && !slices.ContainsFunc(old, func(o model.File) bool { return o.Digest == f.Digest }) {
			old = append(old, f)
		}
	}
	return stored, parallel.Each(ctx, parallel.Requests/2, len(old), func(ctx context.Context, i int) error {
		_, err := artifact.Renew(ctx, renewable{a.Files, a.Blobs}, old[i].Digest)
		return refuseFile(old[i], err)
	})
}

// refuseFile converts the error for a missing or corrupt stored file into one that tells the client to
// upload the file. It returns any other error unchanged.
func refuseFile(f model.File, err error) error {
	switch {
	case errors.Is(err, artifact.ErrMissing):
		return model.ErrFiles.Because("file %q has not been uploaded", f.Name).Hinted("send its bytes to POST /v1/release-files first")
	case errors.Is(err, artifact.ErrCorrupt):
		return model.ErrFiles.Because("the stored copy of file %q is damaged", f.Name).Hinted("send its bytes to POST /v1/release-files again")
	}
	return err
}

// describeImage verifies the OCI layout in a folder of a new release. It does not trust the client's
// description, because later releases reuse these layers instead of uploading their own.
func (a api) describeImage(ctx context.Context, files []model.File, folder string, recent recentFiles) (*model.Image, error) {
	var layout []model.File
	for _, f := range files {
		if name, inside := strings.CutPrefix(f.Name, folder+"/"); inside {
			f.Name = name
			layout = append(layout, f)
		}
	}
	platforms, err := imagefile.ReadPlatforms(layout, func(f model.File) ([]byte, error) { return a.readFile(ctx, f) })
	if err != nil {
		return nil, refuseImage(err)
	}
	image := &model.Image{Folder: folder, ID: platforms.ID(), Layers: []model.Layer{}}
	for _, p := range platforms {
		for _, layer := range p.Layers {
			if !slices.Contains(image.Layers, layer) {
				image.Layers = append(image.Layers, layer)
			}
		}
	}
	return image, parallel.Each(ctx, layersAtOnce, len(image.Layers), func(ctx context.Context, i int) error {
		if layer := image.Layers[i]; layer.Digest != layer.DiffID && !slices.Contains(recent.layers, layer) {
			if err := a.verifyLayer(ctx, layer); err != nil {
				return refuseImage(fmt.Errorf("layer %s: %w", layer.Digest, err))
			}
		}
		return nil
	})
}

// refuseImage converts an error from checking an image into model.ErrFiles, which blames the request.
// It returns a failure of the artifact store unchanged, except for ErrCorrupt.
func refuseImage(err error) error {
	if failure := (*cluster.Error)(nil); errors.As(err, &failure) && !errors.Is(err, artifact.ErrCorrupt) {
		return err
	}
	return model.ErrFiles.Because("the image cannot be used: %v", err).Hinted("build or save the image again")
}

func (a api) verifyLayer(ctx context.Context, layer model.Layer) error {
	if known := a.uploads.get(layer.Digest).diffID; !known.IsZero() && imagefile.IsGzipOf(layer, known) {
		return nil
	}
	body, _, err := a.Files.Get(ctx, layer.Digest)
	if err != nil {
		return err
	}
	defer body.Close()
	return imagefile.VerifyLayer(layer, body)
}

func (a api) readFile(ctx context.Context, f model.File) ([]byte, error) {
	if content := a.uploads.get(f.Digest).content; content != nil {
		return slices.Clone(content), nil
	}
	body, _, err := a.Files.Get(ctx, f.Digest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}
