// Package images lets jobs push and pull images. It names them, opens a session with the agent's registry, turns pushes
// into outputs, and removes old images from the machine's stores.
package images

import (
	"context"
	"log/slog"

	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Config holds a Manager's settings.
type Config struct {
	Dir      string // the agent's directory
	Space    int64  // the disk limit for job images in a container runtime, in bytes
	Runtimes *layers.Runtimes
	Running  func(lease string) bool
	Logger   *slog.Logger
}

// Manager serves the images of an agent's jobs.
type Manager struct {
	cfg    Config
	server *registry.Server
	used   chan struct{} // wakes TidySharedStores
}

// New returns a Manager. Its registry starts listening when the first job needs it.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, server: registry.NewServer(cfg.Dir, cfg.Logger), used: make(chan struct{}, 1)}
}

// Close stops listening.
func (m *Manager) Close() error { return m.server.Close() }

// Retention returns the policy that decides which job images stay in a container runtime's store.
func (m *Manager) Retention() layers.Retention {
	keep := layers.Retention{Space: m.cfg.Space, Running: m.cfg.Running}
	if address := m.server.Address(); address != "" {
		keep.Repository = address + "/" + repository
	}
	return keep
}

// TidySharedStores runs until ctx is done. After a job has used images, it removes old ones from the container runtimes' shared image stores.
func (m *Manager) TidySharedStores(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.used:
		}
		if backoff.Sleep(ctx, workspace.TidyDelay) == nil {
			m.cfg.Runtimes.TidyShared(ctx, m.Retention(), m.cfg.Logger)
		}
	}
}
