// This file creates the folders of a revision that its service writes to.

package staging

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

// makeFolder creates a folder below tree, and fails with folder.ErrLink if its path has a link.
func makeFolder(tree, name string) error {
	opened, err := folder.OpenWithoutLinks(tree, name)
	if !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = opened.Close()
		}
		return err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	return errors.Join(root.MkdirAll(name, 0o755), root.Close())
}

// makeWritable creates the folders that the service writes to. Package machine later makes the service's user their owner.
func (s Job) makeWritable(tree string) error {
	for _, dir := range s.Revision.Service.Writable {
		switch err := makeFolder(tree, dir); {
		case errors.Is(err, folder.ErrLink) && s.WasLive:
			// Tolerate a symlink if the revision has been live before. Keepers before 0.5.0 allowed symlinks here,
			// and their revisions must still start.
		case errors.Is(err, folder.ErrLink):
			return fmt.Errorf("writable: %s is a symbolic link, or passes through one; name the folder that the link leads to", dir)
		case err != nil:
			return fmt.Errorf("writable: %s cannot be created as a folder in the revision's files: %w", dir, err)
		}
	}
	return nil
}

// linkVolumes creates a symlink to each volume in a revision's new directory tree. It does nothing for a service that runs in a
// container. Files that the release has at a volume's path are moved aside. They later become the initial content of a new volume.
func (s Job) linkVolumes(tree string) error {
	if s.Revision.Service.Image != "" {
		return nil
	}
	for name, at := range s.Revision.Service.Volumes {
		at = path.Clean(at)
		err := makeFolder(tree, at)
		if err == nil {
			err = os.Rename(filepath.Join(tree, at), filepath.Join(tree, folder.VolumeSeed(name)))
		}
		if up := strings.Repeat("../", strings.Count(at, "/")+2); err == nil { // Add two levels, because the symlink is inside the folder revisions/ID.
			err = os.Symlink(folder.Folder(up).Volumes(name), filepath.Join(tree, at))
		}
		if err != nil {
			return fmt.Errorf("volumes.%s: %s in the revision's files cannot be linked to the volume: %w", name, at, err)
		}
	}
	return nil
}
