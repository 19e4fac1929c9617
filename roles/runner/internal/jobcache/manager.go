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
	Space     int64 // the cache's size limit in bytes; negative disables the cache
	Runtimes  *layers.Runtimes
	Retention func() layers.Retention // says which images stay in a job's layer store
	Remove    func(dir string) error
	Logger    *slog.Logger
}

// Manager serves the caches of an agent's jobs.
type Manager struct {
	cfg Config

	mu    sync.Mutex
	token string // the trust token when the cache was last emptied; see AdoptTrust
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

// trustFile names the file that shows that the caches were emptied when the agent became trusted (see AdoptTrust). It
// contains the agent's trust token. An earlier, untrusted job cannot forge the file, because it does not know the token.
const trustFile = "trust"

// AdoptTrust compares the trust token from a job offer with the stored one. A new token means that the agent has just become trusted. AdoptTrust
// then discards everything from its untrusted past: caches, base archives and prepared source trees. Other attempts wait until it is done.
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
		// Delete the discarded caches at once, because they would count towards the job's disk usage.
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
