// This file loads a dump into a new server, and keeps the snapshot from bringing back replaced passwords.

package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// loadLimit is only a last resort, because the coordinator ends a restore after backup.timeout.
	loadLimit = 24 * time.Hour
	// askLimit is how long a restore waits for the passwords of a server or a snapshot. Both may be broken.
	askLimit = time.Minute
	// maxAnswer limits the output that the keeper reads from a service's command, in bytes.
	maxAnswer = 4 << 20
)

// Passwords holds the hashes of the passwords that work before a restore. They are kept only in memory.
type Passwords struct {
	source dumps.Source // "" if the restore sets no passwords
	list   []byte
}

// NeedsLoad reports whether Load has anything to do.
func NeedsLoad(s model.Snapshot, p Passwords) bool { return s.Dump || p.source != "" }

// Passwords returns the passwords that the service must accept after a restore of the snapshot `chosen`.
// `running` is the revision that runs on this host's present volumes, or nil.
func (r Restores) Passwords(ctx context.Context, o wire.Rollout, chosen model.Snapshot, running *model.Revision) (p Passwords, err error) {
	rev := o.Candidate.Revision
	if o.Restore.Move || !dumps.HasPasswords(rev.Service) {
		return p, nil
	}
	err = r.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		if settings.Of != r.Folder.Environment() {
			p.source = dumps.FromSecret
			return nil
		}
		if running != nil {
			list, err := r.ask(ctx, *running, dumps.ListPasswords(rev.Service), nil, askLimit)
			if err == nil {
				p = Passwords{dumps.FromServer, list}
				return nil
			}
			r.Output.Note(running.Version, "the server cannot list its passwords, so the restore takes those of the newest dump: "+err.Error())
		}
		p.source = dumps.FromSnapshot
		if o.Restore.Snapshot == "" {
			return nil
		}
		p.list, err = laterPasswords(ctx, repository, chosen)
		return err
	})
	return p, err
}

// laterPasswords returns the list of passwords in the newest dump, or nil if there is none after the snapshot `chosen`.
func laterPasswords(ctx context.Context, repository restic.Repository, chosen model.Snapshot) ([]byte, error) {
	listing, err := repository.List(ctx)
	if err != nil {
		return nil, err
	}
	newest := chosen
	for _, s := range listing.Complete {
		if s.Dump && s.Time.After(newest.Time) {
			newest = describe(s)
		}
	}
	if newest.ID == chosen.ID {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	// An error must not prevent the restore: the dumps of 0.10.0 have no list, and damage may be why an older snapshot was chosen.
	list, err := repository.ReadFile(ctx, newest.ID, path.Join(folder.VolumesName, model.DumpsVolume, dumps.PasswordsFile))
	if err != nil {
		return nil, nil
	}
	return list, nil
}

// Load imports a snapshot's dump into the newly started service, and sets its passwords. The output goes to `last`.
// It returns what the user must know about the data and the passwords, or "".
func (r Restores) Load(ctx context.Context, rev model.Revision, s model.Snapshot, p Passwords, last *output.Tail) (warning string, err error) {
	defer r.Slot.Preempt(ctx, "a restore")()
	if s.Dump {
		if err := r.Runner.Run(ctx, rev, loadCommand(rev, dumps.Load(rev, s), loadLimit), last); err != nil {
			return "", withOutput(fmt.Errorf("%s: %w", process.Load, err), last)
		}
	}
	warnings := model.Command{Log: strings.Join(last.Lines(), "\n")}.Warnings()
	said, err := r.setPasswords(ctx, rev, s, p)
	for line := range strings.Lines(said) {
		warnings = append(warnings, strings.TrimSpace(line))
	}
	return strings.Join(warnings, "; "), err
}

// setPasswords sets the passwords of a restored server, and returns a line for each warning.
func (r Restores) setPasswords(ctx context.Context, rev model.Revision, s model.Snapshot, p Passwords) (string, error) {
	if p.source == "" {
		return "", nil
	}
	said, err := r.ask(ctx, rev, dumps.SetPasswords(rev.Service, p.source, s), p.list, loadLimit)
	if err != nil {
		return "", fmt.Errorf("the passwords cannot be set: %w", err)
	}
	return strings.TrimSpace(string(said)), nil
}

func loadCommand(rev model.Revision, argv []string, limit time.Duration) process.Command {
	return process.Command{Purpose: process.Load, Argv: argv, Until: time.Now().Add(limit + time.Duration(rev.Service.Drain)), Started: func() {}}
}

// ask runs a command of a revision with the given input, and returns its output. Neither reaches a log.
func (r *repositories) ask(ctx context.Context, rev model.Revision, argv []string, input []byte, limit time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, complaint := tail.New(maxAnswer), tail.New(1000)
	c := loadCommand(rev, argv, limit)
	c.Copy, c.Attached = io.Discard, &process.Attachment{Input: bytes.NewReader(input), Output: answer, Errors: complaint}
	if err := r.Runner.Run(ctx, rev, c, new(output.Tail)); err != nil {
		return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaint.Bytes()))
	}
	return answer.Bytes(), nil
}
