// This file defines the daemon module for the artifact store's garbage collector.

package modules

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/module"
)

// CollectorConfig holds the collector's dependencies other than module.Host.
type CollectorConfig struct {
	Grace, Every time.Duration
	SpareKept    bool // do not collect the store's long-term (kept) area, because an embedder may store its own blobs there
}

// Collector returns the module that deletes unreferenced blobs. Without an artifact store it does nothing.
func Collector(host module.Host, cfg CollectorConfig) (module.Module, error) {
	m := module.Module{Name: "artifact-collector"}
	if host.Blobs == nil {
		return m, nil
	}
	c, err := artifact.NewCollector(artifact.CollectorConfig{
		Store: host.Blobs, DB: host.Store, Node: host.Self.Name, Grace: cfg.Grace, Every: cfg.Every, SpareKept: cfg.SpareKept,
		Begin: artifact.Exclusively(host.Scopes, host.Coordination.View), Logger: host.Logger,
	})
	if err != nil {
		return m, err
	}
	m.Routes = c.Routes()
	m.Services = []actors.Service{{Name: "artifact-collector", Run: func(ctx context.Context) error {
		c.Loop(ctx)
		return nil
	}}}
	return m, nil
}
