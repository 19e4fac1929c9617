// This file stores a container image in a release as an OCI layout. The image was either pushed by a job, or uploaded as an archive for a service.

package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// pushedLayout returns the files of an image that a job pushed, in a folder named after the job's output. The blobs are already
// in the artifact store's permanent area. The job's run protects them from garbage collection until the release refers to them.
func (a api) pushedLayout(ctx context.Context, o output, index io.Reader, put putFile) (files []model.File, err error) {
	add := func(name string, d artifactmodel.Digest, size int64) {
		files = append(files, model.File{Name: path.Join(o.dir, o.Name, name), Digest: d, Size: size, Mode: model.Regular})
	}
	for name, body := range map[string]io.Reader{v1.ImageIndexFile: index, v1.ImageLayoutFile: strings.NewReader(container.LayoutMarker)} {
		f, err := put(body)
		if err != nil {
			return nil, err
		}
		add(name, f.Digest, f.Size)
	}
	var digests []string
	err = a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &digests, pgx.RowTo[string], `SELECT DISTINCT digest FROM forge.image_blobs WHERE image = $1`, o.Digest)
	})
	if err != nil {
		return nil, err
	}
	if len(digests) == 0 {
		return nil, errRunDeleted
	}
	parsed := make([]artifactmodel.Digest, len(digests))
	for i, text := range digests {
		if parsed[i], err = artifactmodel.ParseDigest(text); err != nil {
			return nil, err
		}
	}
	stored, err := artifact.StatAll(ctx, a.Files, parsed)
	if err != nil {
		return nil, err
	}
	for _, d := range parsed {
		blob, found := stored[d]
		if !found { // The blob may be missing if the artifact store was restored from an older copy.
			return nil, artifact.ErrMissing.Because("the artifact store has no intact blob %s", d).Hinted("build the image again")
		}
		add(container.BlobPath(d.String()), d, blob.Size)
	}
	return files, nil
}

var errRunDeleted = access.ErrNoRun.Because("the run was deleted while its release was being made")

// mayDescribeService reports whether a file could be a service's description: a YAML or
// JSON document that is small enough. Only such files are read.
func mayDescribeService(f model.File) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, path.Ext(f.Name)) && f.Size <= ron.MaxSize
}

// expandImages finds the archives that a service file names as its container image, and replaces each with an unpacked
// folder of the same name. Other archives are left alone, because they may be meant to be published as they are.
func (a api) expandImages(ctx context.Context, files []model.File) ([]model.File, error) {
	documents := slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return !mayDescribeService(f) })
	images := make([]string, len(documents))
	// Documents are fetched together but parsed one by one, so that their memory does not add up.
	var parsing sync.Mutex
	err := parallel.Each(ctx, parallel.Requests, len(documents), func(ctx context.Context, i int) error {
		text, err := a.readFile(ctx, documents[i])
		if err != nil {
			return err
		}
		parsing.Lock()
		defer parsing.Unlock()
		images[i] = imageOf(documents[i].Name, text)
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	for n, f := range documents {
		name := images[n]
		i := slices.IndexFunc(files, func(f model.File) bool { return f.Name == name })
		if i < 0 {
			continue
		}
		layout, err := a.expand(ctx, files[i])
		switch {
		case err == nil:
			files = slices.Replace(files, i, i+1, layout...)
		case !errors.Is(err, imagefile.ErrNoImage):
			return nil, err
		// Report an invalid container image only if the default service file refers to it. In other files, the
		// key "image" may mean a picture or a disk image.
		case f.Name == service.DefaultServiceFile:
			return nil, model.ErrFiles.Because("%s names %s as its image, but %v", f.Name, name, err).Hinted("make it with: podman save -o %s IMAGE", name)
		}
	}
	return files, model.CheckFiles(files)
}

// imageOf returns the value of the field "image" of a service file, or "" for any other file.
func imageOf(name string, text []byte) string {
	if name != service.DefaultServiceFile && !describesService(userinput.Text(text)) {
		return ""
	}
	document, err := yamlsyntax.First(name, text)
	if err != nil { // Such a file is refused when it is deployed.
		return ""
	}
	if image := yamlsyntax.Lookup(document, "image"); image != nil {
		return path.Clean(image.Value)
	}
	return ""
}

// describesService reports whether a document is a service file with an image. Other programs' documents may have a field named "image" too.
func describesService(text []byte) bool {
	// Skip documents that do not mention an image. A release of a website may have many large ones, which are not worth parsing.
	if !bytes.Contains(text, []byte("image")) {
		return false
	}
	_, err := servicefile.ReadService("", bytes.NewReader(text), func(service.Service) error { return nil })
	return err == nil
}

func (a api) expand(ctx context.Context, archive model.File) ([]model.File, error) {
	body, _, err := a.Files.Get(ctx, archive.Digest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	var layout []model.File
	err = a.storeAll(ctx, func(put putFile) (err error) {
		layout, err = imagefile.Expand(body, put)
		return err
	})
	for i, f := range layout {
		layout[i].Name = archive.Name + "/" + f.Name
	}
	return layout, err
}
