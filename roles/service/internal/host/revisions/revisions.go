// Package revisions puts an environment's revisions on the host, with their secrets and images, and deletes old ones.
package revisions

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"regexp"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/secrets"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var revisionID = regexp.MustCompile(`^[0-9a-f]{64}$`)

// Machine is a host's disk and container runtime. Its methods are called concurrently.
type Machine interface {
	// DiskFree returns the free bytes of the file system that holds dir.
	DiskFree(dir string) (int64, error)
	// LoadImage makes sure that the runtime has an image. For a registry's image it returns the digest.
	LoadImage(ctx context.Context, i process.Image) (digest string, err error)
	// RemoveImages removes the images that a folder of records names, and then that folder.
	RemoveImages(ctx context.Context, records string) error
}

// Store holds the revisions of one environment. Stage and Verify are safe for concurrent use; only the environment's
// loop calls the other methods.
type Store struct {
	Environment string
	Folder      folder.Folder
	Loop        *eventloop.Loop
	Link        *uplink.Link
	Secrets     *secrets.Store
	Machine     Machine
	Logger      *slog.Logger

	locks  eventloop.Locks
	pruned bool
	kept   []string // the revisions that the last pruning spared
}

// Stage makes a revision ready to run, and returns the digest of an image from a registry. It reuses the files of prior,
// which may be the zero revision.
func (s *Store) Stage(ctx context.Context, rev, prior model.Revision) (imageDigest string, err error) {
	if !revisionID.MatchString(rev.ID) {
		return "", fmt.Errorf("%q is not the id of a revision", rev.ID)
	}
	if err := s.Secrets.Fetch(ctx, rev.Stored); err != nil {
		return "", err
	}
	if _, err := s.Secrets.Values(rev); err != nil {
		return "", err
	}
	if err := s.stageFiles(ctx, rev, prior); err != nil {
		return "", err
	}
	return s.loadImage(ctx, rev)
}

func (s *Store) stageFiles(ctx context.Context, rev, prior model.Revision) error {
	unlock, err := s.locks.Lock(ctx, rev.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.Folder.Create(); err != nil {
		return err
	}
	job := staging.Job{
		Environment: s.Environment, Revision: rev, Prior: prior, Revisions: s.Folder.Revisions(), Scratch: filepath.Join(s.Folder.Staging(), rev.ID),
		Link: s.Link, DiskFree: s.Machine.DiskFree, Logger: s.Logger,
	}
	return job.Stage(ctx)
}

func (s *Store) loadImage(ctx context.Context, rev model.Revision) (digest string, err error) {
	image := process.ImageOf(s.Folder, rev)
	if image == nil {
		return "", nil
	}
	unlock, err := s.locks.Lock(ctx, image.Records)
	if err != nil {
		return "", err
	}
	defer unlock()
	return s.Machine.LoadImage(ctx, *image)
}

// Verify checks that a revision's files on disk are those of its release.
func (s *Store) Verify(ctx context.Context, rev model.Revision) error {
	return staging.Verify(ctx, s.Folder.Revision(rev.ID), rev)
}
