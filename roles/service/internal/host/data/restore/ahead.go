// This file fills and verifies the data of a restore while the service still runs. A second server does that in the
// scratch folder, whose files then take the place of the download.

package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// fillAhead fills a second server. If the host lacks the memory for one, it leaves the download as it was, and Finish
// fills the service itself after the switch.
func (r *Restores) fillAhead(
	ctx context.Context, o wire.Rollout, p *Replacement, running *model.Revision, last *output.Tail,
) error {
	downloaded := *p
	err := r.fillInScratch(ctx, o, p, running, last)
	lack, isShort := errors.AsType[scratch.Shortage](err)
	if !isShort {
		return err
	}
	if !lack.OfMemory {
		return fmt.Errorf("the snapshot cannot be loaded beside the present data: %w; "+
			"free some space, or restore on another host", lack)
	}
	*p = downloaded
	p.warn("the dump was loaded only after the service had stopped, because a second server did not fit: " +
		lack.Error())
	if _, missing := os.Lstat(r.Folder.Restoring(o.ID)); missing == nil {
		return nil
	}
	return r.fetchForCopy(ctx, o, p, running)
}

// fillInScratch moves the download into the scratch folder, fills a server there, and moves the result back.
func (r *Restores) fillInScratch(
	ctx context.Context, o wire.Rollout, p *Replacement, running *model.Revision, last *output.Tail,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rev, download := o.Candidate.Revision, r.Folder.Restoring(o.ID)
	s, release := r.scratch.Open(scratch.Job{
		Name: string(process.Load), Rev: rev, Log: io.Discard, Until: time.Now().Add(workspace.LoadLimit),
		Spare: r.LoadSpare(), KeepsFiles: true, Cancel: cancel,
	})
	defer release()
	_, memory := scratch.Needs(p.Snapshot, rev.Service, 0)
	if err := s.Lack(0, memory); err != nil {
		return err
	}
	if err := s.Create(); err != nil {
		return err
	}
	if err := errors.Join(volumes.Move(download, string(s.Folder)), os.RemoveAll(download)); err != nil {
		return err
	}
	r.Loop.Go(func() { s.WatchRoom(ctx) })
	killsBefore := r.Machine.Memory().Kills
	err := fillAndVerify(ctx, s, p, last, r.serverReader(o, p.choice, running))
	if lack, isShort := errors.AsType[scratch.Shortage](context.Cause(ctx)); isShort {
		return lack
	}
	if err != nil && s.RanOutOfMemory(killsBefore) {
		return scratch.Shortage{Skipped: "the host ran out of memory", OfMemory: true}
	}
	if err != nil {
		return err
	}
	if p.filled = true; rev.SeedOf != "" {
		if err := r.saveSeed(ctx, s); err != nil {
			p.warn("its data was not kept for the next preview: " + err.Error())
		}
	}
	if err := errors.Join(os.Mkdir(download, 0o700), volumes.Move(string(s.Folder), download)); err != nil {
		return err
	}
	return staging.SyncFileSystem(download)
}

// fillAndVerify fills the server, checks it, and gives it what belongs to the one that it replaces. It asks for that
// only after the fill, which may take hours.
func fillAndVerify(
	ctx context.Context, s scratch.Server, p *Replacement, last *output.Tail, readServer serverReader,
) error {
	builtIn := s.Rev.Service
	builtIn.Backup.Check = nil // The service's own check may expect recent data.
	var settingsFile string
	err := s.WhileServing(ctx, func(ctx context.Context) error {
		warning, err := p.filler.Fill(ctx, s.Workspace, s.Rev, last)
		if err != nil {
			return err
		}
		p.warn(warning)
		if err := s.Check(ctx, append(dumps.Checks(builtIn, p.Snapshot), dumps.Analyze(builtIn)...)); err != nil {
			return err
		}
		settingsFile, err = inherit(ctx, s, p, readServer, dumps.OnlyAlterSystem)
		return err
	})
	if err != nil {
		return err
	}
	return trySettings(ctx, s, p, settingsFile)
}

// inherit gives a running second server the passwords and the settings of the one that it replaces. It returns the
// argument of trySettings.
func inherit(
	ctx context.Context, s scratch.Server, p *Replacement, readServer serverReader, scope dumps.Scope,
) (settingsFile string, err error) {
	if p.server, err = readServer(ctx); err != nil {
		return "", err
	}
	written := tasks.Async(func() (err error) {
		settingsFile, err = writeSettings(ctx, s.Workspace, s.Rev, p.server, scope)
		return err
	})
	warning, err := setPasswords(ctx, s.Workspace, s.Rev, p.Snapshot, p.server.passwords)
	p.warn(warning)
	if unwritten := <-written; unwritten != nil {
		return "", unwritten
	}
	return settingsFile, err
}

// trySettings starts the service if inherit has written settings, and takes them back if it does not start. They may be
// for a larger machine or another image. A host that lacks the memory for that leaves it to the start after the switch.
func trySettings(ctx context.Context, s scratch.Server, p *Replacement, settingsFile string) error {
	if settingsFile == "" || s.Lack(0, wire.ScratchMemory) != nil {
		return nil
	}
	refusal := s.WhileServing(ctx, func(context.Context) error { return nil })
	if refusal == nil || ctx.Err() != nil {
		return refusal
	}
	names, err := s.Ask(ctx, s.Rev, dumps.ResetSettings(s.Rev.Service, settingsFile), nil, workspace.AskLimit)
	p.warn(fmt.Sprintf("the server does not start with its present settings, so these are reset: %s (%v)",
		strings.Join(strings.Fields(string(names)), ", "), refusal))
	return err
}
