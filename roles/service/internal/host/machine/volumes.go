// This file creates an environment's volumes, and copies folders out of an image. Nothing here deletes a volume.

package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// prepareVolumes creates the volumes that do not exist yet. Each is filled under a temporary name and then renamed.
// So an interrupted fill is repeated, and a finished volume is never touched again.
func (m *Machine) prepareVolumes(ctx context.Context, c process.Command, user account) error {
	if len(c.Service.Volumes) == 0 {
		return nil
	}
	unlock, err := m.filling.Lock(ctx, string(c.Folder))
	if err != nil {
		return err
	}
	defer unlock()
	// The container runtime traverses the volumes' parent folder as the root user of the user namespace, so give the
	// folder to that user. But if the service's processes also run as that user, the keeper's user owns the folder.
	passer := os.Geteuid()
	if user.subordinate != 0 && user.subordinate != user.credential.Uid {
		passer = int(user.subordinate)
	}
	if err := errors.Join(makePrivate(c.Folder.Volumes(), user.group()), os.Chown(c.Folder.Volumes(), passer, -1)); err != nil {
		return fmt.Errorf("volumes: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Service.Volumes)) {
		volume, partial := c.Folder.Volumes(name), c.Folder.Volumes("."+name+".filling")
		if exists(volume) {
			if err := adoptEmptyVolume(volume, user, c.Image != nil); err != nil {
				return fmt.Errorf("the volume %s cannot be given to the service's user: %w", name, err)
			}
			continue
		}
		if c.Image != nil {
			err = m.copyFromImage(ctx, *c.Image, supervisor.ContainedCopy{From: path.Clean(c.Service.Volumes[name])}, partial, user)
		} else {
			err = fillFromRelease(filepath.Join(c.Dir, folder.VolumeSeed(name)), partial, user)
		}
		if err == nil {
			err = errors.Join(atomicfile.Rename(partial, volume), atomicfile.SyncDir(string(c.Folder)))
		}
		if err != nil {
			return fmt.Errorf("the volume %s cannot be filled with its initial files: %w", name, err)
		}
	}
	return nil
}

// adoptEmptyVolume makes a volume's folder writable for the service, if an operator created the folder
// and it is still empty. An example is the mount point of a new disk.
func adoptEmptyVolume(volume string, user account, image bool) error {
	info, err := os.Lstat(volume)
	if err != nil || !info.IsDir() || int(ownerIn(info).UID) != os.Geteuid() || info.Mode().Perm() != 0o755 {
		return err
	}
	dir, err := os.Open(volume)
	if err != nil {
		return err
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(2) // ignore the error, because Readdirnames returns one for an empty folder
	switch {
	case len(names) > 1 || len(names) == 1 && names[0] != "lost+found":
	case image && user.subordinate != 0:
		return errors.Join(dir.Chmod(0o777), dir.Chown(int(user.subordinate), int(user.subordinate)))
	case image:
		return dir.Chmod(0o777) // Making the folder writable for everybody is safe, because its parent is private.
	case user.credential != nil:
		return dir.Chown(int(user.credential.Uid), int(user.credential.Gid))
	}
	return nil
}

// makePrivate creates a folder that only the keeper can change, and that only the keeper and the given group can enter.
func makePrivate(dir string, group int) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return errors.Join(os.Chown(dir, -1, group), os.Chmod(dir, 0o750))
}

// fillFromRelease fills a new volume with the files that the application's release has at the volume's path.
func fillFromRelease(seed, to string, user account) error {
	err := errors.Join(os.RemoveAll(to), os.Mkdir(to, 0o700))
	if err == nil && exists(seed) {
		err = supervisor.CopyTree(seed, to)
	}
	if c := user.credential; err == nil && c != nil {
		err = giveData(to, owner{c.Uid, c.Gid})
	}
	return errors.Join(err, os.Chmod(to, 0o700))
}

// ExtractImage implements revisions.Machine.
func (m *Machine) ExtractImage(ctx context.Context, i process.Image, from, to string) error {
	_, leave := m.running.enter("")
	defer leave()
	user, err := m.prepareUser(i.Folder, &i)
	if err != nil {
		return err
	}
	partial := to + ".new"
	if err := m.copyFromImage(ctx, i, supervisor.ContainedCopy{From: from, Public: true}, partial, user); err != nil {
		return err
	}
	return atomicfile.Rename(partial, to)
}

// copyFromImage copies a folder out of an image. A container does the copying, because the image's symlinks and user ids are correct only inside one.
func (m *Machine) copyFromImage(ctx context.Context, i process.Image, what supervisor.ContainedCopy, to string, user account) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if root := int(user.subordinate); root != 0 {
		if err := os.Chown(to, root, root); err != nil {
			return err
		}
	}
	var output strings.Builder
	c := process.Command{Folder: i.Folder, Dir: "/", Image: &i, Output: &output, Grace: time.Second, Started: func() {}}
	if err := m.start(ctx, c, user, &imageCopy{what, to}); err != nil {
		return fmt.Errorf("%w: %.500s", err, strings.TrimSpace(output.String()))
	}
	return nil
}
