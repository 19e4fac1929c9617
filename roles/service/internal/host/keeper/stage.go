// Staging a revision with its secrets and its image, and verifying it.

package keeper

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var revisionID = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (e *environment) stageJob(rev model.Revision) func(context.Context) result {
	files := staging.Job{
		Environment: e.name, Revision: rev, Revisions: e.folder.revisions(), Scratch: filepath.Join(e.folder.staging(), rev.ID),
		Link: e.link, DiskFree: e.Machine.DiskFree, Logger: e.log,
	}
	if e.Base != nil {
		files.Prior = e.Base.Revision
	}
	return func(ctx context.Context) result {
		digest, err := "", e.stage(ctx, files)
		if err == nil {
			digest, err = e.loadImage(ctx, rev)
		}
		return result{err: err, image: digest, blameless: !staging.IsBadRelease(err)}
	}
}

// stage runs outside of the loop, and uses only the environment's fixed fields.
func (e *environment) stage(ctx context.Context, files staging.Job) error {
	rev := files.Revision
	if !revisionID.MatchString(rev.ID) {
		return fmt.Errorf("%q is not the id of a revision", rev.ID)
	}
	if err := e.stageSecrets(ctx, rev.Stored); err != nil {
		return err
	}
	if _, err := e.readSecrets(rev); err != nil {
		return err
	}
	unlock, err := e.locks.lock(ctx, rev.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if err := e.folder.create(); err != nil {
		return err
	}
	return files.Stage(ctx)
}

func (e *environment) verify(ctx context.Context, rev model.Revision) result {
	if err := staging.Verify(ctx, e.folder.revision(rev.ID), rev); err != nil {
		return result{err: err}
	}
	return result{files: model.FilesDigest(rev.Files)}
}
