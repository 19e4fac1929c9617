// This file does everything of a restore that needs no stop of the service, and then the little that does.
//
// The dump is loaded into a second server in the [scratch] folder, whose files then take the place of the download.
// Without that, the dump is loaded after the switch, while the service's port is closed.

package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Prepared is a snapshot that is ready beside the present volumes. It is kept only in memory, because it has passwords.
type Prepared struct {
	Snapshot model.Snapshot
	rollout  string
	loaded   bool // whether a second server has loaded the dump, and has got the passwords and the settings
	server   serverState
	warnings []string
}

// Warning returns what the user must know about the data so far, or "".
func (p *Prepared) Warning() string { return strings.Join(p.warnings, "; ") }

// IsLoaded reports whether the service has already run on the prepared files. The Prepared may be nil.
func (p *Prepared) IsLoaded() bool { return p != nil && p.loaded }

// NeedsFinish reports whether Finish has anything to do. The Prepared may be nil.
func (p *Prepared) NeedsFinish() bool {
	if p == nil {
		return false
	}
	return len(p.server.sequences) > 0 || !p.loaded && NeedsLoad(p.Snapshot, p.server.passwords)
}

func (p *Prepared) warn(text string) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		p.warnings = append(p.warnings, strings.TrimSpace(line))
	}
}

// earlier returns what the rollout that a restore names has prepared, if the host still has that.
func (r Restores) earlier(o wire.Rollout) *Prepared {
	p := r.last.Load()
	if p == nil || p.rollout != o.Restore.Prepared {
		return nil
	}
	if _, err := os.Lstat(r.Folder.Restoring(p.rollout)); err != nil {
		return nil
	}
	return p
}

// MakeReady downloads the snapshot that Prepare has chosen, and loads it if the rollout allows that. `running` is the
// revision that runs on the present volumes, or nil. The output of a load goes to `last`.
func (r Restores) MakeReady(
	ctx context.Context, o wire.Rollout, chosen model.Snapshot, running *model.Revision, last *output.Tail,
) (_ *Prepared, err error) {
	defer r.Slot.Preempt(ctx, "a restore")()
	if p := r.earlier(o); p != nil {
		return r.takeOver(ctx, o, *p)
	}
	p := &Prepared{rollout: o.ID}
	if p.Snapshot, err = r.Fetch(ctx, o, chosen); err != nil {
		return nil, err
	}
	if o.Restore.LoadsAhead && p.Snapshot.Dump {
		err = r.loadAhead(ctx, o, p, running, last)
	}
	lack, isShort := errors.AsType[shortage](err)
	switch {
	case isShort && lack.ofMemory:
		p = &Prepared{rollout: o.ID}
		p.warn("the dump was loaded only after the service had stopped, because a second server did not fit: " +
			lack.Error())
		p.Snapshot, err = chosen, nil
		if _, missing := os.Lstat(r.Folder.Restoring(o.ID)); missing != nil {
			_, err = r.Fetch(ctx, o, chosen)
		}
	case isShort:
		err = fmt.Errorf("the snapshot cannot be loaded beside the present data: %w; "+
			"free some space, or restore on another host", lack)
	}
	if err == nil && !p.loaded {
		p.server, err = r.readServer(ctx, o, p.Snapshot, running)
	}
	if err != nil {
		return nil, err
	}
	r.last.Store(p)
	return new(*p), nil
}

// takeOver gives a rollout the files that an earlier one has prepared.
func (r Restores) takeOver(ctx context.Context, o wire.Rollout, p Prepared) (*Prepared, error) {
	record := func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		return r.recordRestore(ctx, repository, settings, o.ID, p.Snapshot.ID)
	}
	if err := r.ofRollout(ctx, o.ID, o.Candidate.Revision, record); err != nil {
		return nil, err
	}
	r.last.Store(nil)
	return &p, os.Rename(r.Folder.Restoring(p.rollout), r.Folder.Restoring(o.ID))
}

// loadAhead moves the download into the scratch folder, loads it there, and moves the result back.
func (r Restores) loadAhead(
	ctx context.Context, o wire.Rollout, p *Prepared, running *model.Revision, last *output.Tail,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rev, download := o.Candidate.Revision, r.Folder.Restoring(o.ID)
	s, release := r.openScratch(scratchJob{
		name: string(process.Load), rev: rev, log: io.Discard, until: time.Now().Add(loadLimit),
		spare: r.loadSpare(), keepsFiles: true, cancel: cancel,
	})
	defer release()
	_, memory := needs(p.Snapshot, rev.Service, 0)
	if err := s.lack(0, memory); err != nil {
		return err
	}
	if err := s.createScratch(); err != nil {
		return err
	}
	if err := errors.Join(volumes.Move(download, string(s.Folder)), os.RemoveAll(download)); err != nil {
		return err
	}
	r.Loop.Go(func() { s.watchRoom(ctx) })
	killsBefore := r.Machine.Memory().Kills
	err := s.prepare(ctx, p, last, func(ctx context.Context) (serverState, error) {
		return r.readServer(ctx, o, p.Snapshot, running)
	})
	if lack, isShort := errors.AsType[shortage](context.Cause(ctx)); isShort {
		return lack
	}
	if err != nil && s.ranOutOfMemory(killsBefore) {
		return shortage{"the host ran out of memory", true}
	}
	if err != nil {
		return err
	}
	p.loaded = true
	if err := errors.Join(os.Mkdir(download, 0o700), volumes.Move(string(s.Folder), download)); err != nil {
		return err
	}
	return staging.SyncFileSystem(download)
}

// loadSpare returns the disk space that the load of a dump must leave to the live services.
func (r Restores) loadSpare() int64 {
	free, err := r.Machine.DiskFree(string(r.Folder))
	if err != nil {
		return spareSpace
	}
	return max(spareSpace, spareOf(free))
}

// prepare loads a dump, checks it, and gives the server what belongs to the one that it replaces. It asks for that only
// after the load, which may take hours.
func (s scratch) prepare(
	ctx context.Context, p *Prepared, last *output.Tail, readServer func(context.Context) (serverState, error),
) error {
	builtIn := s.rev.Service
	builtIn.Backup.Check = nil // The service's own check may expect recent data.
	var settingsFile string
	err := s.whileServing(ctx, func(ctx context.Context) error {
		warning, err := s.Load(ctx, s.rev, p.Snapshot, Passwords{}, last)
		if err != nil {
			return err
		}
		p.warn(warning)
		if err := s.check(ctx, append(dumps.Checks(builtIn, p.Snapshot), dumps.Analyze(builtIn)...)); err != nil {
			return err
		}
		if p.server, err = readServer(ctx); err != nil {
			return err
		}
		if settingsFile, err = s.writeSettings(ctx, s.rev, p.server); err != nil {
			return err
		}
		warning, err = s.setPasswords(ctx, s.rev, p.Snapshot, p.server.passwords)
		p.warn(warning)
		return err
	})
	if err != nil || settingsFile == "" {
		return err
	}
	// Settings for a larger machine or another image may keep the server from starting.
	refusal := s.whileServing(ctx, func(context.Context) error { return nil })
	if refusal == nil || ctx.Err() != nil {
		return refusal
	}
	names, err := s.ask(ctx, s.rev, dumps.ResetSettings(s.rev.Service, settingsFile), nil, askLimit)
	p.warn(fmt.Sprintf("the server does not start with the settings of ALTER SYSTEM, so these are reset: %s (%v)",
		strings.Join(strings.Fields(string(names)), ", "), refusal))
	return err
}

// Finish completes a restore in the service that has just started on the restored volumes, with its port closed.
// It returns what the user must know about the data, or "". The output of a load goes to `last`.
func (r Restores) Finish(
	ctx context.Context, rev model.Revision, p Prepared, last *output.Tail,
) (warning string, err error) {
	if !p.loaded {
		if err := r.loadLate(ctx, rev, &p, last); err != nil {
			return "", err
		}
	}
	if len(p.server.sequences) > 0 {
		said, err := r.ask(ctx, rev, dumps.AdvanceSequences(rev.Service), p.server.sequences, askLimit)
		if err != nil {
			return "", fmt.Errorf("the sequences cannot be moved to where they were: %w", err)
		}
		p.warn(string(said))
	}
	return p.Warning(), nil
}

func (r Restores) loadLate(ctx context.Context, rev model.Revision, p *Prepared, last *output.Tail) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Loop.Go(func() { r.watchSpace(ctx, cancel) })
	warning, err := r.Load(ctx, rev, p.Snapshot, p.server.passwords, last)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	p.warn(warning)
	given := p.server.settings != nil
	recorded := p.Snapshot.Dump && p.server.passwords.source == dumps.FromSnapshot
	if !given && !recorded {
		return nil
	}
	said, err := r.ask(ctx, rev, dumps.ReloadSettings(rev.Service, given), p.server.settings, askLimit)
	if err != nil {
		return fmt.Errorf("the settings of ALTER SYSTEM cannot be kept: %w", err)
	}
	p.warn(string(said))
	return nil
}
