// This file keeps what a service writes to a VOLUME of its image that lies inside one of the service's own volumes. A
// runtime would mount an anonymous volume there, and delete it with the container.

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

// keepInnerVolumes handles an image that declares a VOLUME inside one of the service's volumes, so that those
// files stay in the service's volume. Podman is told to ignore the image's volumes. Docker cannot do that, so the
// inner folder is mounted explicitly. The folders in between are mounted too, because a container cannot replace
// a mount point. Otherwise it could plant a symlink that redirects the next container's mount out of the volume.
func keepInnerVolumes(spec *container.Spec, c process.Command, image v1.ImageConfig, docker bool) error {
	for _, declared := range slices.Sorted(maps.Keys(image.Volumes)) {
		for name, at := range c.Service.Volumes {
			inner, inside := strings.CutPrefix(path.Clean("/"+declared), path.Clean(at)+"/")
			if !inside {
				continue
			}
			err := makeInnerFolder(c.Folder.Volumes(name), inner)
			if !docker { // Podman mounts nothing at the image's VOLUME path, so the path need not be a folder.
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
