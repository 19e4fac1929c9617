// This file runs work that no actor supervises, and reports its failures in the output of System.Tree.

package actors

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Background records the failures of goroutines that cannot be actors, because they start before the actor system or outlive it. [System.Tree] lists
// such a goroutine as background/NAME while it is failing. After a panic, it stays listed permanently. A Background is safe for concurrent use.
type Background struct {
	sys *System // this System is never started; it only provides the clock, logger and registry that an Entry needs
}

// NewBackground returns a Background for use in [Config]. If logger is nil, nothing is logged. If now is nil, time.Now
// is used.
func NewBackground(logger *slog.Logger, now func() time.Time) *Background {
	cfg := Config{Logger: logger, Now: now}.withDefaults()
	return &Background{sys: &System{cfg: cfg, log: cfg.Logger}}
}

// Entry adds a status row for the named work to the output of [System.Tree], and returns the handle for updating it.
// Each name must be unique.
func (b *Background) Entry(name string) Entry {
	rec := &record{path: "background/" + name, parent: pathCoordination, kind: model.KindService}
	b.sys.registry.add(rec, b.sys.cfg.Now())
	return Entry{b.sys, rec}
}

// Run calls the function "work" on the calling goroutine, and calls it again after each panic until ctx is done. The pause after a panic doubles from 250 ms
// to 30 s. The context that the function receives carries a new [Entry], so it can record its failures with [Report].
func (b *Background) Run(ctx context.Context, name string, work func(context.Context) error) error {
	entry := b.Entry(name)
	ctx = context.WithValue(ctx, entryKey{}, entry)
	pause := backoff.Pause{First: 250 * time.Millisecond, Limit: 30 * time.Second}
	for {
		err := entry.Protect(func() error { return work(ctx) })
		if !errors.As(err, new(*tasks.Panic)) {
			return err
		}
		entry.rec.failed(err, true)
		entry.rec.extendStreak(b.sys.cfg.Now())
		if pause.Sleep(ctx) != nil {
			return err
		}
	}
}

// failedRows returns the status records of the background work that is failing or has been restarted, and the records
// of its parents.
func (b *Background) failedRows() []*record {
	rows, shown := b.sys.registry.all(), map[string]bool{}
	for _, r := range rows {
		if info := r.info(b.sys.cfg.Now()); info.Failures > 0 || info.Restarts > 0 {
			shown[r.path], shown[r.parent] = true, true
		}
	}
	return slices.DeleteFunc(rows, func(r *record) bool { return !shown[r.path] })
}
