// Package inputs fills an attempt's working directory with its run's source and the outputs of the jobs that it needs.
package inputs

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
)

// inputArchive is one archive that an attempt receives.
type inputArchive struct {
	name   string // used in messages
	digest string
	source bool
}

func inputsOf(o wire.Offer) []inputArchive {
	var all []inputArchive
	if o.Source != "" {
		all = append(all, inputArchive{"its source", o.Source, true})
	}
	for _, in := range o.Inputs {
		if !in.Image { // Skip container images, because the job pulls them itself.
			all = append(all, inputArchive{fmt.Sprintf("the output %s of %s", in.Name, in.Job), in.Digest, false})
		}
	}
	return all
}

// Fill downloads a job's inputs and unpacks them into its workspace. It limits their total size, because
// a small archive can expand enormously, and the job's disk usage is not monitored until its steps start.
func (u *Unpacker) Fill(ctx context.Context, w *workspace.Workspace, o wire.Offer, fetch Fetch) error {
	left := u.cfg.Disk
	for _, in := range inputsOf(o) {
		d, err := model.ParseDigest(in.digest)
		if err == nil {
			err = fetch(ctx, in.name, d, w.Path(archiveFile))
		}
		if err != nil {
			return fmt.Errorf("%s cannot be fetched: %w", in.name, err)
		}
		limits := artifact.Limits{Bytes: max(1, min(left, transfer.MaxBytes))} // Use at least 1 byte, because 0 would select the default limit.
		size, err := unpacking{Unpacker: u, lease: o.Lease, w: w, fetch: fetch, limits: limits}.add(ctx, in)
		if err != nil {
			return fmt.Errorf("%s cannot be unpacked: %w", in.name, err)
		}
		left -= size
	}
	return nil
}

// add unpacks an archive into a temporary directory, moves the files into the job's working directory, and returns their size.
func (u unpacking) add(ctx context.Context, in inputArchive) (int64, error) {
	unpack := u.unpackWhole
	if in.source {
		unpack = u.unpackSource
	}
	contents, err := unpack(ctx)
	if err != nil {
		return 0, err
	}
	if err := u.w.Merge(freshTree, workspace.Job); err != nil {
		return 0, err
	}
	return contents.Bytes, errors.Join(os.RemoveAll(u.w.Path(freshTree)), os.Remove(u.w.Path(archiveFile)))
}
