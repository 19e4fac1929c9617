// This file keeps a restored snapshot from bringing back replaced passwords.

package restore

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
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

// readPasswords returns the passwords that the service must accept after a restore of the snapshot `chosen`, with
// the settings if those come from a dump too. `running` is the revision that runs on the present volumes, or nil.
func (r *Restores) readPasswords(
	ctx context.Context, o wire.Rollout, chosen Choice, running *model.Revision,
) (s serverState, err error) {
	rev, p := o.Candidate.Revision, &s.passwords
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
				*p = passwords{dumps.FromServer, list}
				return nil
			}
			r.Output.Note(running.Version, "the server cannot list its passwords, so the restore takes those of the newest dump: "+err.Error())
		}
		p.source = dumps.FromSnapshot
		if o.Restore.Snapshot == "" && !chosen.IsMoment() {
			return nil
		}
		return s.readNewestDump(ctx, repo, chosen)
	})
	return s, err
}

// readNewestDump takes the passwords and the settings of the newest dump, each if it is newer than the chosen data's.
// The WAL has the passwords of its moment, but not the settings, which are those of its base backup.
func (s *serverState) readNewestDump(ctx context.Context, repo restic.Repository, chosen Choice) error {
	listing, err := repo.List(ctx)
	if err != nil {
		return err
	}
	var newest restic.Snapshot
	for _, s := range listing.Complete {
		if s.Dump && s.Time.After(newest.Time) {
			newest = s
		}
	}
	ctx, cancel := context.WithTimeout(ctx, workspace.AskLimit)
	defer cancel()
	read := func(name string, after time.Time) []byte {
		if !newest.Time.After(after) {
			return nil
		}
		// An error must not prevent the restore: old dumps lack these files, and damage may be why an older snapshot
		// was chosen.
		text, err := repo.ReadFile(ctx, newest.ID, path.Join(folder.VolumesName, model.DumpsVolume, name))
		if err != nil {
			return nil
		}
		return text
	}
	s.passwords.list = read(dumps.PasswordsFile, chosen.Snapshot.Time)
	s.settings = read(dumps.SettingsFile, chosen.Stored.Time)
	return nil
}

// unknownSecret is a list of passwords whose digest of POSTGRES_PASSWORD matches no secret.
const unknownSecret = "secret\tunknown\tunknown\tf\n"

// setPasswords sets the passwords of a restored server, and returns a line for each warning.
func setPasswords(
	ctx context.Context, w workspace.Workspace, rev model.Revision, s model.Snapshot, p passwords,
) (string, error) {
	if p.source == "" {
		return "", nil
	}
	if p.source == dumps.FromSecret && s.Dump && (model.IsMoment(s.ID) || rev.Scrub != nil) {
		// This environment has dumped that data itself, so the dump has recorded its secret, and not the original's.
		p.list = []byte(unknownSecret)
	}
	said, err := w.Ask(ctx, rev, dumps.SetPasswords(rev.Service, p.source, s), p.list, workspace.LoadLimit)
	if err != nil {
		return "", fmt.Errorf("the passwords cannot be set: %w", err)
	}
	return strings.TrimSpace(string(said)), nil
}
