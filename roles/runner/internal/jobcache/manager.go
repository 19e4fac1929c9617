// Package jobcache decides which caches a job may read, restores them before the job, and saves them afterwards.
//
// No process of the job runs at either time, so a path cannot change after it was checked for symlinks. A cache never
// fails a job. Problems are reported in the job's log.
package jobcache

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// Config holds a Manager's settings.
type Config struct {
	Dir       string // the agent's directory
	Store     *cache.Store
	Space     int64 // the limit of Store in bytes; negative if no cache is kept
	Runtimes  *layers.Runtimes
	Retention func() layers.Retention // says which images stay in a job's layer store
	Remove    func(dir string) error
	Logger    *slog.Logger
}

// Manager serves the caches of an agent's jobs.
type Manager struct {
	cfg Config

	mu    sync.Mutex
	token string // the trust token at the time when the store was last emptied; see AdoptTrust
}

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg} }

// Family returns a key that is equal for all jobs that may share caches. It returns "" for a job without caches.
func Family(j model.Extras) string {
	if len(j.Caches) == 0 {
		return ""
	}
	return cmp.Or(j.CacheFallback, j.CacheScope)
}

// cacheKey returns a cache's key. It includes the image, because code compiled for one image seldom runs in another.
func cacheKey(j model.Extras, scope, name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", scope, j.Image, name))
	return fmt.Sprintf("%x", sum[:16])
}

func holdsLayers(j model.Extras, name string) bool { return j.Image == "" && layers.InCache(name) }

// trustFile holds the trust token for which the cache store was last emptied. An earlier job could write the file, but
// could not know the token.
const trustFile = "trust"

// AdoptTrust discards all caches, bases and prepared trees if an offer has a new trust token, which means that the agent
// has become trusted. Other attempts wait meanwhile.
func (m *Manager) AdoptTrust(token string, w *workspace.Workspace) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if token == "" || token == m.token {
		return nil
	}
	path, trash := filepath.Join(m.cfg.Dir, trustFile), filepath.Join(w.Path(workspace.Stage), "untrusted")
	if stored, err := os.ReadFile(path); err != nil || string(stored) != token {
		if err := os.Mkdir(trash, 0o700); err != nil {
			return err
		}
		// The trash is removed at once, because it would count as the job's disk usage.
		if err := errors.Join(m.cfg.Store.Clear(trash), m.cfg.Remove(trash)); err != nil {
			return err
		}
		if err := atomicfile.Write(path, []byte(token), 0o600); err != nil {
			return err
		}
	}
	m.token = token
	return nil
}
