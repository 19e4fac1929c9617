// This file fills a running service with the data of a download.

package restore

import (
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// needsFill reports whether fillWithPasswords has anything to do.
func needsFill(f scratch.Filler, p passwords) bool { return f.NeedsServer() || p.source != "" }

// fillWithPasswords fills the service that runs on the download, and sets its passwords.
func fillWithPasswords(
	ctx context.Context, w workspace.Workspace, rev model.Revision, p *Replacement, last *output.Tail,
) error {
	warnings, err := p.filler.Fill(ctx, w, rev, last)
	if err != nil {
		return err
	}
	p.warn(warnings)
	warnings, err = setPasswords(ctx, w, rev, p.Snapshot, p.server.passwords)
	p.warn(warnings)
	return err
}

// fillLate fills the service itself after the switch, while its port is closed.
func (r *Restores) fillLate(ctx context.Context, rev model.Revision, p *Replacement, last *output.Tail) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Loop.Go(func() { r.WatchSpace(ctx, cancel) })
	release := r.slot.Preempt(ctx, "a restore")
	err := fillWithPasswords(ctx, r.Workspace, rev, p, last)
	release()
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	given := p.server.settings != nil
	recorded := p.Snapshot.Dump && p.server.passwords.source == dumps.FromSnapshot
	if !given && !recorded {
		return nil
	}
	said, err := r.Ask(ctx, rev, dumps.ReloadSettings(rev.Service, given), p.server.settings, workspace.AskLimit)
	if err != nil {
		return fmt.Errorf("the settings of ALTER SYSTEM cannot be kept: %w", err)
	}
	p.warn(string(said))
	return nil
}
