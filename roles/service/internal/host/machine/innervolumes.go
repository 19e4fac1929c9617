// This file preserves the data in an image's VOLUME when that path is inside one of the service's own volumes.
// By default, the container runtime would mount an anonymous volume there and delete it with the container.

package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

// keepInnerVolumes handles an image whose VOLUME lies inside one of the service's volumes. It makes sure that files written
// there end up in the service's volume. Podman is told to ignore the image's VOLUME. Docker has no such option, so the
// matching subfolder is mounted explicitly. Each parent of that subfolder becomes a mount point too, so that the container
// cannot replace it with a symlink. Such a symlink could make the next container mount a path outside the volume.
func keepInnerVolumes(spec *container.Spec, c process.Command, image v1.ImageConfig, docker bool) error {
	for _, declared := range slices.Sorted(maps.Keys(image.Volumes)) {
		for name, at := range c.Service.Volumes {
			inner, inside := strings.CutPrefix(path.Clean("/"+declared), path.Clean(at)+"/")
			if !inside {
				continue
			}
			err := makeInnerFolder(c.Folder.Volumes(name), inner)
			if !docker { // With Podman, ignore a failure to create the folder. HideVolumes makes Podman mount nothing at the image's VOLUME paths.
				spec.HideVolumes = true
				continue
			} else if err != nil {
				return fmt.Errorf("the image declares VOLUME %.200s inside the volume %s, and that folder cannot be prepared for Docker: %w; "+
					"make it a plain folder, or use Podman", declared, name, err)
			}
			for ; inner != "."; inner = path.Dir(inner) {
				mount := container.Mount{Source: path.Join(c.Folder.Volumes(name), inner), Target: path.Join(at, inner), Shared: true}
				if !slices.Contains(spec.Mounts, mount) {
					spec.Mounts = append(spec.Mounts, mount)
				}
			}
		}
	}
	return nil
}

// makeInnerFolder ensures that a path inside a volume is a folder, without following symlinks. A new folder gets the owner and mode of its parent.
func makeInnerFolder(volume, inner string) error {
	if inner == "." {
		return nil
	} else if err := makeInnerFolder(volume, path.Dir(inner)); err != nil {
		return err
	}
	parent, err := folder.OpenWithoutLinks(volume, path.Dir(inner))
	if err != nil {
		return err
	}
	defer parent.Close()
	name := path.Base(inner)
	switch info, err := parent.Lstat(name); {
	case err == nil && info.Mode()&fs.ModeSymlink != 0:
		return folder.ErrLink
	case err == nil && !info.IsDir():
		return errors.New("the path is a file, not a folder")
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	like, err := parent.Stat(".")
	if err == nil {
		err = parent.Mkdir(name, 0o700)
	}
	if errors.Is(err, fs.ErrExist) { // another container of the service is starting too
		return makeInnerFolder(volume, inner)
	} else if err != nil {
		return err
	}
	if os.Geteuid() == 0 {
		err = parent.Lchown(name, int(ownerIn(like).UID), int(ownerIn(like).GID))
	}
	return errors.Join(err, parent.Chmod(name, like.Mode()&(fs.ModePerm|fs.ModeSetgid|fs.ModeSticky)))
}
