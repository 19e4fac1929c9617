// Storing a service's image as an OCI layout, if it has come as an archive.

package api

import (
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// isServiceFile goes by the name, so that other programs' YAML, which may have a field image too, changes no release.
func isServiceFile(f model.File) bool {
	return strings.Contains(path.Base(f.Name), "service") && slices.Contains([]string{".yaml", ".yml", ".json"}, path.Ext(f.Name)) && f.Size <= 1<<20
}

// expandImages replaces each archive that a service's file names as its image by a folder of the same name. Any other
// archive stays as it is, since a release may exist to publish it.
func (a api) expandImages(ctx context.Context, files []model.File) ([]model.File, error) {
	for _, f := range slices.Clone(files) {
		if !isServiceFile(f) {
			continue
		}
		name, err := a.imageOf(ctx, f)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(files, func(f model.File) bool { return f.Name == name })
		if i < 0 {
			continue
		}
		layout, err := a.expand(ctx, files[i])
		if errors.Is(err, imagefile.ErrNoImage) {
			return nil, model.ErrFiles.Because("%s names %s as its image, but %v", f.Name, name, err).Hinted("make it with: podman save -o %s IMAGE", name)
		} else if err != nil {
			return nil, err
		}
		files = slices.Replace(files, i, i+1, layout...)
	}
	return files, model.CheckFiles(files)
}

// imageOf returns the field image of a service's file. A file that cannot be parsed is refused when it is deployed.
func (a api) imageOf(ctx context.Context, f model.File) (string, error) {
	body, _, err := a.Files.Get(ctx, f.Digest)
	if err != nil {
		return "", err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	var service struct{ Image string }
	_ = yaml.Unmarshal(userinput.Text(text), &service)
	return path.Clean(service.Image), err
}

func (a api) expand(ctx context.Context, archive model.File) ([]model.File, error) {
	body, _, err := a.Files.Get(ctx, archive.Digest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	layout, err := imagefile.Expand(body, func(r io.Reader) (model.File, error) {
		blob, err := a.Files.Put(ctx, r, artifact.Want{Limit: model.MaxFileSize})
		return model.File{Digest: blob.Digest, Size: blob.Size, Mode: model.Regular}, err
	})
	for i, f := range layout {
		layout[i].Name = archive.Name + "/" + f.Name
	}
	return layout, err
}
