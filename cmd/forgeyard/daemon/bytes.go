// Bytes: the content store, and what moves bytes between it, agents and clients.

package daemon

import (
	"context"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// content is this daemon's way to bytes. Without a content store it is nil:
// jobs run, and of their output the tail is kept.
type content struct {
	store     artifact.Store
	logs      *artifact.Logs
	transfers *runner.Transfers
	collector *artifact.Collector
}

// openContent opens the store that all daemons share. One that cannot be
// reached is tried at each use; coordination goes on without it.
func (d *Daemon) openContent(ctx context.Context) error {
	site := d.site()
	if site.URL == "" {
		return nil
	}
	store, err := site.Open(ctx, artifact.Options{Spool: filepath.Join(d.cfg.DataDir, "cache"), Logger: d.log})
	if err != nil {
		return err
	}
	d.onStop("the content store", func(context.Context) error { return store.Close() })
	logs, err := artifact.NewLogs(store, d.store)
	if err != nil {
		return err
	}
	collector, err := artifact.NewCollector(artifact.CollectorConfig{
		Store: store, DB: d.store, Node: d.self.Name, Grace: d.cfg.CAS.Grace, Every: d.cfg.CAS.Every, Logger: d.log,
		SpareKept: len(d.out.Modules) > 0, // an embedder may keep blobs of its own there
		Begin:     artifact.Exclusively(exclusive.New(d.backend, d.out.Now), d.backend.View),
	})
	if err != nil {
		return err
	}
	d.content = &content{store: store, logs: logs, collector: collector, transfers: runner.NewTransfers(runner.TransfersConfig{
		Store: d.store, Blobs: store, Logs: logs, Logged: func() { d.bus.Notify(events.Logs) }, Logger: d.log,
	})}
	d.background("collection", func(ctx context.Context) error {
		collector.Loop(ctx)
		return nil
	})
	d.besideStore("the store's site", site.Follow)
	d.besideStore("answers to other sites", site.Answer)
	return nil
}

// site is this daemon's say in claiming the store and deleting in it. The first call comes during the start.
func (d *Daemon) site() *storesite.Keeper {
	if d.witness.site == nil {
		d.witness.site = &storesite.Keeper{DB: d.store, Self: d.self, View: d.backend.View, URL: d.cfg.CAS.URL}
	}
	return d.witness.site
}

// hungShare is how long a stopping daemon waits for a call to the store, which heeds no deadline while its share hangs.
const hungShare = time.Second

// besideStore runs a loop that uses the store until Stop.
func (d *Daemon) besideStore(name string, loop func(context.Context)) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		loop(d.ctx)
	}()
	d.onStop(name, func(context.Context) error {
		select {
		case <-ended:
		case <-time.After(hungShare):
		}
		return nil
	})
}

// runsAPI is what the routes of runs, bytes and agents work with.
func (d *Daemon) runsAPI() runner.APIConfig {
	cfg := runner.APIConfig{
		Store: d.store, Notify: d.bus.Notify, Subscribe: d.bus.Subscribe, Audit: d.audit, Whose: d.signs, Logger: d.log,
		Admit:       d.admitRun,
		PoolsActive: func() error { return membership.RequireFeature(d.backend.View().View, fsm.Feature3, "a pool") },
	}
	if c := d.content; c != nil {
		cfg.Blobs, cfg.Sources, cfg.Logs = c.store, artifact.Sources{Store: c.store}, c.logs
	}
	return cfg
}
