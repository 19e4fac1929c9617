// A revision's image: it is loaded with the revision, and removed with it.

package keeper

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Images is a machine's container runtime.
type Images interface {
	// LoadImage makes sure that the runtime has an image. For a registry's image it returns the digest.
	LoadImage(ctx context.Context, i Image) (digest string, err error)
	// RemoveImages removes the images that a folder of records names, and then that folder.
	RemoveImages(ctx context.Context, records string) error
}

// Image says where an image comes from. Either Layout or Name is set.
type Image struct {
	Records string // the folder in which the machine notes what it has loaded for the revision
	Layout  string // the folder of an OCI layout
	Name    string // in a registry
	Digest  string // of Name; "": whatever the registry has now
}

func (f folder) images(revision ...string) string {
	return f.path("images", filepath.Join(revision...))
}

// imageOf returns nil for a revision without an image.
func (f folder) imageOf(rev model.Revision) *Image {
	switch s := rev.Service; {
	case s.Image == "":
		return nil
	case rev.Pull:
		return &Image{Records: f.images(rev.ID), Name: s.Image, Digest: rev.ImageDigest}
	default:
		return &Image{Records: f.images(rev.ID), Layout: filepath.Join(f.revision(rev.ID), s.Image)}
	}
}

func (e *environment) loadImage(ctx context.Context, rev model.Revision) (digest string, err error) {
	image := e.folder.imageOf(rev)
	if image == nil {
		return "", nil
	}
	unlock, err := e.locks.lock(ctx, image.Records)
	if err != nil {
		return "", err
	}
	defer unlock()
	return e.Machine.LoadImage(ctx, *image)
}

// pruneImages removes the images of all revisions but those to keep.
func (e *environment) pruneImages(keep []string) {
	entries, _ := os.ReadDir(e.folder.images()) // it may not exist
	for _, entry := range entries {
		if records := e.folder.images(entry.Name()); !slices.Contains(keep, entry.Name()) {
			e.startJob(func(ctx context.Context) result {
				unlock, err := e.locks.lock(ctx, records)
				if err == nil {
					defer unlock()
					err = e.Machine.RemoveImages(ctx, records)
				}
				if err != nil {
					e.log.Warn("cannot remove the image of an old revision", "err", err)
				}
				return result{}
			})
		}
	}
}
