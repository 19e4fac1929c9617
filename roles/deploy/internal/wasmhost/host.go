// Package wasmhost is the daemon's Loader: it runs modules as WebAssembly on wazero.
//
// There is no compile cache on disk, because a swapped cache entry would run other code under the right digest.
//
// This file: generations, and the compiled modules that they share.
package wasmhost

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// ABI names the exports and imports of a module. It changes only when old modules can no longer run.
const ABI = "forgeyard-wasm/1"

// Host compiles modules. Generations share a module that did not change between them.
type Host struct {
	mu     sync.Mutex
	shared map[moduleKey]*module
}

type moduleKey struct {
	digest   [sha256.Size]byte
	memory   int64
	deadline time.Duration
}

// New makes a Host.
func New() *Host { return &Host{shared: map[moduleKey]*module{}} }

// ABI implements loader.Loader.
func (*Host) ABI() string { return ABI }

// Load compiles the modules and starts one instance of each.
func (h *Host) Load(ctx context.Context, modules []loader.Module) (loader.Generation, error) {
	g := &generation{host: h, modules: map[string]*module{}}
	for _, m := range modules {
		compiled, err := h.acquire(ctx, m)
		if err != nil {
			g.Close()
			return nil, fmt.Errorf("module %s: %w", m.Name, err)
		}
		g.modules[m.Name] = compiled
	}
	return g, nil
}

func (h *Host) acquire(ctx context.Context, source loader.Module) (*module, error) {
	key := moduleKey{sha256.Sum256(source.Code), source.Memory, source.Deadline}
	h.mu.Lock()
	m := h.shared[key]
	if m != nil && sha256.Sum256(m.code) == key.digest {
		m.users++
		h.mu.Unlock()
		return m, nil
	}
	h.mu.Unlock()
	m, err := compile(ctx, source)
	if err != nil {
		return nil, err
	}
	m.key, m.users = key, 1
	h.mu.Lock()
	defer h.mu.Unlock()
	h.shared[key] = m
	return m, nil
}

func (h *Host) release(m *module) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.users--; m.users > 0 {
		return
	}
	if h.shared[m.key] == m {
		delete(h.shared, m.key)
	}
	m.close()
}

type generation struct {
	host    *Host
	modules map[string]*module
}

// Activate has nothing to do: modules have no effect outside their calls.
func (*generation) Activate(context.Context) error { return nil }

func (g *generation) Digests() map[string][sha256.Size]byte {
	digests := make(map[string][sha256.Size]byte, len(g.modules))
	for name, m := range g.modules {
		digests[name] = sha256.Sum256(m.code)
	}
	return digests
}

func (g *generation) Call(ctx context.Context, name string, input []byte) ([]byte, error) {
	m, ok := g.modules[name]
	if !ok {
		return nil, fmt.Errorf("there is no module %s", name)
	}
	return m.call(ctx, input)
}

func (g *generation) Close() {
	for _, m := range g.modules {
		g.host.release(m)
	}
}
