// This file changes the owners of a service's files. Each change is relative to an opened folder, so a symlink cannot redirect it.

package machine

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

func ownerIn(info fs.FileInfo) owner {
	stat := info.Sys().(*syscall.Stat_t)
	return owner{stat.Uid, stat.Gid}
}

func ownerOf(path string) (owner, error) {
	info, err := os.Stat(path)
	if err != nil {
		return owner{}, err
	}
	return ownerIn(info), nil
}

// changeOwners maps the owner of each file in a tree through the function convert. The top folder is
// changed last, so its owner shows whether the conversion is complete.
func changeOwners(root *os.Root, convert func(owner) owner) error {
	change := func(path string) error {
		info, err := root.Lstat(path)
		if err != nil {
			return err
		}
		if to := convert(ownerIn(info)); to != ownerIn(info) {
			return root.Lchown(path, int(to.UID), int(to.GID))
		}
		return nil
	}
	err := fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if path == "." || err != nil {
			return err
		}
		return change(path)
	})
	if err != nil {
		return err
	}
	return change(".")
}

// giveData makes a user the owner of a folder, and denies access to others. The path is trusted, because only the keeper can replace the folder.
func giveData(dir string, to owner) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return errors.Join(root.Chmod(".", 0o700), changeOwners(root, func(owner) owner { return to }), atomicfile.SyncDir(dir))
}

// giveWritable makes the user `to` the owner of a revision's writable folders. A nil user means the
// keeper's own. Other users lose access, unless the folder is served as static files. A folder whose
// path contains a symlink is skipped; only revisions that went live before Forgeyard 0.5.0 can have one.
func giveWritable(c process.Command, to *syscall.Credential) error {
	for _, dir := range c.Service.Writable {
		root, err := folder.OpenWithoutLinks(c.Dir, dir)
		if errors.Is(err, folder.ErrLink) {
			continue
		} else if err != nil {
			return err
		}
		info, err := root.Stat(".")
		if err == nil && !c.Service.Publishes(dir) {
			err = root.Chmod(".", 0o700)
		}
		if err == nil && to != nil && ownerIn(info).UID != to.Uid {
			err = changeOwners(root, func(owner) owner { return owner{to.Uid, to.Gid} })
		}
		if err = errors.Join(err, root.Close()); err != nil {
			return err
		}
	}
	return nil
}
