// This file handles the container runtime's image storage. It also handles the files of rootless Podman, which may be owned by subordinate user IDs.

package container

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container/client"
)

// Store returns the folder in which the runtime keeps its images, or "" if the runtime has not said.
func (r *Runtime) Store() string { return r.engine.store }

// storeIn extracts the folder of the image store from the output of `podman info` or `docker info`.
func storeIn(text string) string {
	var info struct {
		DockerRootDir string
		Store         struct{ GraphRoot string }
	}
	_ = json.Unmarshal([]byte(text), &info) // The error is ignored, so the folder is then reported as unknown.
	return cmp.Or(info.Store.GraphRoot, info.DockerRootDir)
}

// Tags returns the tags that the image store has for an image repository, each with the size of its image. Shared layers count towards each image.
func (r *Runtime) Tags(ctx context.Context, repository string) (map[string]int64, error) {
	names, err := r.ask(ctx, "images", "--format", "{{.Repository}}:{{.Tag}}", "--filter", "reference="+repository)
	if err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(strings.Fields(names), func(name string) bool {
		return !strings.HasPrefix(name, repository+":") || strings.HasSuffix(name, ":<none>")
	})
	images, err := r.inspectAll(ctx, own)
	sizes := map[string]int64{}
	for _, image := range images {
		for _, name := range image.RepoTags {
			if tag, ok := strings.CutPrefix(name, repository+":"); ok {
				sizes[tag] = image.Size
			}
		}
	}
	return sizes, err
}

// HasImages reports whether the store has an image whose name begins with prefix.
func (r *Runtime) HasImages(ctx context.Context, prefix string) (bool, error) {
	names, err := r.ask(ctx, "images", "--format", "{{.Repository}}")
	return strings.Contains("\n"+names, "\n"+prefix), err
}

// RemoveUntagged removes the untagged images that are older than age and on which no other image is built.
func (r *Runtime) RemoveUntagged(ctx context.Context, age time.Duration) error {
	_, err := r.call(ctx, client.Command{Argv: []string{"image", "prune", "--force", "--filter", "until=" + age.String()}})
	return err
}

// InStore calls work with a Podman runtime that keeps its images in the directory `store`. Nothing else may be
// using that directory. It may have been moved since its last use, but call ForgetPlace before moving it again.
func (r *Runtime) InStore(store string, work func(*Runtime) error) error {
	driver := "overlay"
	if _, err := os.Stat(filepath.Join(store, "vfs-images")); err == nil {
		driver = "vfs"
	}
	scratch, err := os.MkdirTemp("/tmp", "forgeyard-podman") // Use /tmp, because Podman refuses a path of more than 50 characters here.
	if err = errors.Join(err, ForgetPlace(store)); err == nil {
		other := *r
		other.argv = slices.Concat(r.argv, []string{"--root", store, "--runroot", scratch, "--storage-driver", driver})
		err = work(&other)
	}
	return errors.Join(err, os.RemoveAll(scratch))
}

// ForgetPlace prepares a Podman store for being moved to another path.
// It removes the container database, which records the store's path and its temporary folders. The images stay.
func ForgetPlace(store string) error {
	return errors.Join(os.RemoveAll(filepath.Join(store, "libpod")), os.RemoveAll(filepath.Join(store, "db.sql")))
}

// RemoveTree deletes a tree that has files of rootless Podman's subordinate users.
func (r *Runtime) RemoveTree(ctx context.Context, dir string) error {
	_, err := r.call(ctx, client.Command{Argv: []string{"unshare", "rm", "-rf", "--", dir}})
	return err
}

// Reclaim changes the owner of a directory tree to this process's user. That user could not otherwise
// remove files that belong to subordinate user IDs.
func (r *Runtime) Reclaim(ctx context.Context, dir string) error {
	if r.engine.docker || os.Getuid() == 0 {
		return nil
	}
	_, err := r.call(ctx, client.Command{Argv: []string{"unshare", "chown", "-hR", "0:0", dir}})
	return err
}

// CopyTree copies a tree to a new path, with its owners, attributes and special files.
func (r *Runtime) CopyTree(ctx context.Context, from, to string) error {
	_, err := r.call(ctx, client.Command{Argv: []string{"unshare", "cp", "-aT", "--reflink=auto", from, to}})
	return err
}

// TreeSize returns the bytes that a tree takes of the disk.
func (r *Runtime) TreeSize(ctx context.Context, dir string) (int64, error) {
	out, err := r.call(ctx, client.Command{Argv: []string{"unshare", "du", "-sk", dir}})
	var kib int64
	if err == nil {
		_, err = fmt.Sscan(out, &kib)
	}
	return kib << 10, err
}
