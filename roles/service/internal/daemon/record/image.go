// This file reads the configuration of a release's image.

package record

import (
	"context"
	"io/fs"
	"path"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ImageVolumes returns the VOLUME entries of a revision's image, or nil if they cannot be read. It also
// returns nil for an image from a registry, because only the hosts that pull such an image can inspect it.
func (r Releases) ImageVolumes(ctx context.Context, revision model.Revision) map[string]struct{} {
	if revision.Service.Image == "" || revision.Pull {
		return nil
	}
	config, _ := container.ReadConfig(func(name string) ([]byte, error) {
		i := slices.IndexFunc(revision.Files, func(f model.File) bool { return f.Name == path.Join(revision.Service.Image, name) })
		if i < 0 {
			return nil, fs.ErrNotExist
		}
		return r.read(ctx, revision.Files[i])
	})
	return config.Volumes
}
