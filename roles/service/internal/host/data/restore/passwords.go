// This file keeps a restored snapshot from bringing back replaced passwords.

package restore

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// passwords holds the hashes of the passwords that work before a restore. They are kept only in memory.
type passwords struct {
	source dumps.Source // "" if the restore sets no passwords
	list   []byte
}

// readPasswords returns the passwords that the service must accept after a restore of the snapshot `chosen`.
// `running` is the revision that runs on this host's present volumes, or nil.
func (r *Restores) readPasswords(
	ctx context.Context, o wire.Rollout, chosen model.Snapshot, running *model.Revision,
) (p passwords, err error) {
	rev := o.Candidate.Revision
	err = r.repositories.OfRollout(ctx, o.ID, rev, func(
		ctx context.Context, repo restic.Repository, settings wire.Repository,
	) error {
		if settings.Of != r.Folder.Environment() {
			p.source = dumps.FromSecret
			return nil
		}
		if running != nil {
			list, err := r.Ask(ctx, *running, dumps.ListPasswords(rev.Service), nil, workspace.AskLimit)
			if err == nil {
				p = passwords{dumps.FromServer, list}
				return nil
			}
			r.Output.Note(running.Version, "the server cannot list its passwords, so the restore takes those of the newest dump: "+err.Error())
		}
		p.source = dumps.FromSnapshot
		if o.Restore.Snapshot == "" {
			return nil
		}
		p.list, err = laterPasswords(ctx, repo, chosen)
		return err
	})
	return p, err
}

// laterPasswords returns the list of passwords in the newest dump, or nil if there is none after the snapshot `chosen`.
func laterPasswords(ctx context.Context, repo restic.Repository, chosen model.Snapshot) ([]byte, error) {
	listing, err := repo.List(ctx)
	if err != nil {
		return nil, err
	}
	newest := chosen
	for _, s := range listing.Complete {
		if s.Dump && s.Time.After(newest.Time) {
			newest = repository.Describe(s)
		}
	}
	if newest.ID == chosen.ID {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, workspace.AskLimit)
	defer cancel()
	// An error must not prevent the restore: the dumps of 0.10.0 have no list, and damage may be why an older snapshot was chosen.
	list, err := repo.ReadFile(ctx, newest.ID, path.Join(folder.VolumesName, model.DumpsVolume, dumps.PasswordsFile))
	if err != nil {
		return nil, nil
	}
	return list, nil
}

// setPasswords sets the passwords of a restored server, and returns a line for each warning.
func setPasswords(
	ctx context.Context, w workspace.Workspace, rev model.Revision, s model.Snapshot, p passwords,
) (string, error) {
	if p.source == "" {
		return "", nil
	}
	said, err := w.Ask(ctx, rev, dumps.SetPasswords(rev.Service, p.source, s), p.list, workspace.LoadLimit)
	if err != nil {
		return "", fmt.Errorf("the passwords cannot be set: %w", err)
	}
	return strings.TrimSpace(string(said)), nil
}
