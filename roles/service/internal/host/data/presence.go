// This file renews the fleet's mark for an external database. Package identity explains the marks.

package data

import (
	"context"
	"errors"
	"maps"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Presence renews the mark while the host runs an external database. Only the environment's loop calls its methods.
type Presence struct {
	repositories *repository.Opener
	cancel       func() // nil unless the mark is being renewed
	renewing     tasks.Children
}

// NewPresence returns a Presence that renews nothing yet.
func (d *Data) NewPresence() *Presence { return &Presence{repositories: d.repositories} }

// Follow starts or stops the renewals, as the live instance requires. That may be nil.
func (p *Presence) Follow(live *wire.Instance) {
	if live == nil || live.Revision.External == nil {
		p.Stop()
	} else if p.cancel == nil {
		ctx, cancel := context.WithCancel(context.Background())
		p.cancel = cancel
		p.renewing.Go(func() { (&renewer{repositories: p.repositories}).run(ctx) })
	}
}

// Stop returns once no renewal is in progress.
func (p *Presence) Stop() {
	if p.cancel != nil {
		p.cancel()
		p.renewing.Wait()
		p.cancel = nil
	}
}

// renewer keeps the bucket's keys until a daemon refuses them, because the applications also run without a daemon.
type renewer struct {
	repositories *repository.Opener
	settings     wire.Repository
	variables    map[string]string
	marks        identity.Marks // nil while no mark is to be renewed
}

func (r *renewer) run(ctx context.Context) {
	hasFailed := false
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, identity.RenewEvery) {
		failure := r.refresh(ctx)
		if r.marks != nil {
			failure = identity.Renew(ctx, r.marks, r.repositories.Owner(r.settings))
		}
		if failure != nil && !hasFailed && ctx.Err() == nil {
			r.repositories.Logger.Warn("cannot renew the fleet's mark in the bucket", "err", failure)
		}
		hasFailed = failure != nil
	}
}

// refresh asks a daemon for the present repository and its keys.
func (r *renewer) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, identity.RenewWithin/2)
	defer cancel()
	settings, err := r.repositories.Daemon.Log(ctx, r.repositories.Folder.Environment())
	if uplink.IsPermanent(err) {
		r.marks = nil
		return nil
	}
	if err != nil {
		return err
	}
	variables, err := r.repositories.Variables(settings)
	if err != nil {
		return err
	}
	isOpen := r.marks != nil && settings.Repository == r.settings.Repository && maps.Equal(variables, r.variables)
	r.settings, r.variables = settings, variables
	if isOpen {
		return nil
	}
	r.marks, err = r.repositories.Machine.Marks(settings.Repository, variables, settings.Of)
	if errors.Is(err, identity.ErrNoMark) {
		return nil
	}
	return err
}
