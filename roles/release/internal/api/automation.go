// This file lets another subsystem of the daemon create releases and promotions, on behalf of the caller in the context.

package api

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Automation offers the operations of the release API to callers inside the daemon.
type Automation struct{ api api }

// NewAutomation returns an Automation that uses cfg.
func NewAutomation(cfg Config) Automation { return Automation{api{cfg}} }

// Create creates a release from a run's outputs, each named JOB/NAME, for the role that holds g. It does nothing if the
// release was already created from that run. It fails with cluster.ErrFenced if the guard's epoch is over.
func (x Automation) Create(
	ctx context.Context, g cluster.RoleGuard, project, version, run string, outputs []string,
) error {
	existing, err := x.api.release(ctx, project, version)
	if err == nil && existing.Run == run || err != nil && !errors.Is(err, access.ErrNotFound) {
		return err
	}
	in := model.CreateRequest{Project: project, Version: version, Run: run}
	for _, output := range outputs {
		i := strings.LastIndexByte(output, '/')
		in.Artifacts = append(in.Artifacts, model.Selection{Job: output[:max(i, 0)], Name: output[i+1:]})
	}
	_, _, err = x.api.store(ctx, store.FenceOf(g), in)
	return err
}

// Prepare checks a promotion against the admission policy, and returns its id without storing it. The caller stores
// it by calling "queue" on its own transaction. That stores nothing if the channel has advanced meanwhile. If
// another promotion of the channel is unfinished, "queue" is nil, unless that promotion can be replaced. It can be
// replaced if it waits at a gate, or is Pending and listed in "replaces". In that case "queue" cancels it first.
func (x Automation) Prepare(ctx context.Context, project, channel, version, key string, replaces []string) (id string, queue func(*pgx.Batch), err error) {
	c, err := x.api.channel(ctx, channelName{project, channel})
	if err != nil {
		return "", nil, err
	}
	if c.InFlight != "" {
		if yields, err := x.api.yields(ctx, c, version, slices.Contains(replaces, c.InFlight)); err != nil || !yields {
			return "", nil, err
		}
	}
	o := origin{caller: access.CallerOf(ctx).String(), key: key, digest: sha256.Sum256([]byte(key))}
	id, insert, err := x.api.admit(ctx, o, intent{action: model.Promote}, c, version)
	if err != nil {
		return "", nil, err
	}
	return id, func(b *pgx.Batch) {
		b.Queue(lockChannelSQL, project, channel)
		b.Queue(cancelPendingSQL, c.InFlight, o.caller)
		insert(b, new(int64))
	}, nil
}

// EnsureChannel creates a channel if it does not exist. The new channel has no publishers and requires no approvals.
func (x Automation) EnsureChannel(ctx context.Context, project, channel string) error {
	return x.api.write(ctx, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO forge.channels (project, name) VALUES ($1, $2) ON CONFLICT DO NOTHING`, project, channel)
	})
}
