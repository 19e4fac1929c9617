// This file checks whether a run may have image outputs, and serves an image as an archived OCI layout.

package runapi

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// allowImages refuses a run with an image output if some daemon might be unable to serve images.
func (a *API) allowImages(spec model.RunSpec) error {
	if a.cfg.Images == nil && slices.ContainsFunc(spec.Jobs, model.JobSpec.PushesImage) {
		return ErrNoArtifactStore
	}
	return nil
}

// blobSource reads blobs by digest from one part of the artifact store.
type blobSource interface {
	Get(ctx context.Context, d artifactmodel.Digest) (io.ReadCloser, int64, error)
}

// downloadImage streams an image as an archived OCI layout. It builds the archive on the fly, so the response has no length or
// digest. Each blob is verified while it is read, and the connection is aborted if one is damaged.
func (a *API) downloadImage(w http.ResponseWriter, r *http.Request, name string, index artifactmodel.Digest) error {
	if a.cfg.Images == nil {
		return ErrNoArtifactStore
	}
	blobs, err := gateway.ImageBlobs(r.Context(), a.cfg.Store, index)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", archiveType)
	w.Header().Set("Content-Disposition", `attachment; filename="`+name+`.tar.zst"`)
	w.Header().Set("Cache-Control", "no-store")
	if err := a.writeLayout(r.Context(), w, name, index, blobs); err != nil {
		a.cfg.Logger.Warn("the download of an image was aborted", "run", r.PathValue("id"), "artifact", name, "err", err)
		return access.Abort(err)
	}
	return nil
}

func (a *API) writeLayout(ctx context.Context, w io.Writer, dir string, index artifactmodel.Digest, blobs []gateway.ImageBlob) error {
	z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	archive := tar.NewWriter(z)
	add := func(name string, size int64, body io.Reader) error {
		err := archive.WriteHeader(&tar.Header{Name: path.Join(dir, name), Mode: 0o644, Size: size})
		if err == nil {
			_, err = io.Copy(archive, body)
		}
		return err
	}
	addBlob := func(name string, from blobSource, d artifactmodel.Digest) error {
		body, size, err := from.Get(ctx, d)
		if err != nil {
			return err
		}
		defer body.Close()
		return add(name, size, body)
	}
	err = errors.Join(
		add(v1.ImageLayoutFile, int64(len(container.LayoutMarker)), strings.NewReader(container.LayoutMarker)), addBlob(v1.ImageIndexFile, a.cfg.Blobs, index))
	for i := 0; i < len(blobs) && err == nil; i++ {
		var d artifactmodel.Digest
		if d, err = artifactmodel.ParseDigest(blobs[i].Digest); err == nil {
			err = addBlob(container.BlobPath(blobs[i].Digest), a.cfg.Images, d)
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), z.Close())
}
