// Package revisions puts an environment's revisions on the host, with their secrets and images, and deletes old ones.
package revisions

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

var revisionID = lazyregexp.New(`^[0-9a-f]{64}$`)

// Machine is a host's disk and container runtime. Its methods are called concurrently.
type Machine interface {
	// DiskFree returns the free bytes of the file system that holds dir.
	DiskFree(dir string) (int64, error)
	// LoadImage makes sure that the runtime has an image. For a registry's image it returns the digest.
	LoadImage(ctx context.Context, i process.Image) (digest string, err error)
	// CheckImage returns an error if a service cannot run from a loaded image. Otherwise it may return a warning for the operator.
	CheckImage(ctx context.Context, i process.Image, s model.Service) (warning string, err error)
	// ExtractImage copies a folder of a container image to a new path. The copy appears atomically.
	ExtractImage(ctx context.Context, i process.Image, from, to string) error
	// RemoveImages removes the container images that are listed in the given records folder, and then deletes the folder.
	RemoveImages(ctx context.Context, records string) error
}

// Store holds the revisions of one environment. Stage and Verify are safe for concurrent use; only the environment's
// loop calls the other methods.
type Store struct {
	Environment string
	Folder      folder.Folder
	Loop        *eventloop.Loop
	Link        *uplink.Link
	Images      *staging.Images // of the whole host
	Secrets     *secrets.Store
	Machine     Machine
	Logger      *slog.Logger

	locks  eventloop.Locks
	pruned bool
	kept   []string // the revisions that the last pruning kept
}

// Staged is the result of downloading and unpacking a revision on a host.
type Staged struct {
	ImageDigest string // set for an image from a registry
	Warning     string
}

// Stage makes job.Revision ready to run. It fills in those fields of the staging.Job that are the same for all revisions.
func (s *Store) Stage(ctx context.Context, job staging.Job) (Staged, error) {
	rev := job.Revision
	if !revisionID.MatchString(rev.ID) {
		return Staged{}, fmt.Errorf("%q is not the id of a revision", rev.ID)
	}
	if err := s.Secrets.Fetch(ctx, rev.Stored); err != nil {
		return Staged{}, err
	}
	if _, err := s.Secrets.Values(rev); err != nil {
		return Staged{}, err
	}
	if err := s.stageFiles(ctx, job); err != nil {
		return Staged{}, err
	}
	var staged Staged
	var err error
	if image := process.ImageOf(s.Folder, rev); image != nil {
		staged, err = s.stageImage(ctx, *image, rev)
	}
	if err == nil && rev.Service.InitializesVolumes() {
		err = s.Folder.MarkNewVolumes(rev.Service.Volumes)
		staged.Warning = cmp.Or(process.FirstStartAdvice(s.Folder, rev.Service), staged.Warning)
	}
	return staged, err
}

func (s *Store) stageFiles(ctx context.Context, job staging.Job) error {
	unlock, err := s.locks.Lock(ctx, job.Revision.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.Folder.Create(); err != nil {
		return err
	}
	job.Environment, job.Revisions, job.Scratch = s.Environment, s.Folder.Revisions(), filepath.Join(s.Folder.Staging(), job.Revision.ID)
	job.Images, job.Link, job.DiskFree, job.Logger = s.Images, s.Link, s.Machine.DiskFree, s.Logger
	return job.Stage(ctx)
}

func (s *Store) stageImage(ctx context.Context, image process.Image, rev model.Revision) (staged Staged, err error) {
	unlock, err := s.locks.Lock(ctx, image.Records)
	if err != nil {
		return staged, err
	}
	defer unlock()
	if staged.ImageDigest, err = s.Machine.LoadImage(ctx, image); err != nil {
		return staged, err
	}
	image.Digest = staged.ImageDigest
	if staged.Warning, err = s.Machine.CheckImage(ctx, image, rev.Service); err != nil {
		return staged, err
	}
	for _, m := range rev.Service.Mounts() {
		to := filepath.Join(s.Folder.Revision(rev.ID), m.Folder)
		if _, absent := os.Stat(to); absent != nil && m.InImage != "" {
			if err := s.Machine.ExtractImage(ctx, image, m.InImage, to); err != nil {
				return staged, fmt.Errorf("static: %w", err)
			}
		}
	}
	return staged, nil
}

// Verify checks that a revision's files on disk are those of its release.
func (s *Store) Verify(ctx context.Context, rev model.Revision) error {
	return staging.Verify(ctx, s.Folder.Revision(rev.ID), rev)
}
