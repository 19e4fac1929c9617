// Package wasmhost implements the daemon's Loader, which runs modules as WebAssembly on wazero, in child processes.
//
// Go cannot interrupt compiled WebAssembly, and a call that does not return blocks the garbage collector and with it
// the whole process. A module is therefore compiled and called only in a worker, which is a child process of low
// priority. A worker serves one request at a time, and is killed when that request exceeds its deadline.
package wasmhost

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// ABI names the exports and imports of a module. It changes only when old modules can no longer run.
const ABI = "forgeyard-wasm/1"

// deadlinePerMiB is added to a module's deadline for each full MiB of input, so that a large push can be parsed.
const deadlinePerMiB = 250 * time.Millisecond

// Config configures a Host. The zero value keeps nothing on disk and logs nothing.
type Config struct {
	CacheDir string // keeps compiled code across restarts
	Logger   *slog.Logger
}

// Host loads modules. If a module is the same in two loaded bundles, they share its compiled code. A Host has worker processes only while a module is
// loaded, so it needs no Close.
type Host struct {
	cfg       Config
	perModule int           // limits concurrent calls of one module, so that a faulty one cannot occupy all workers
	busy      chan struct{} // a semaphore that limits the workers, and thus their memory

	mu      sync.Mutex
	shared  map[moduleKey]*module
	modules int       // the number of modules in use
	idle    []*worker // most recently used last
}

// moduleKey identifies compiled code.
type moduleKey struct {
	Digest [sha256.Size]byte
	Memory int64
}

type module struct {
	key     moduleKey
	code    []byte        // the code as it is passed to the compiler
	users   int           // the number of loaded bundles that use the module; guarded by the Host's mutex
	proven  atomic.Bool   // set once the module has compiled and started successfully
	calls   chan struct{} // a semaphore that limits concurrent calls
	loading chan struct{} // a lock, held while a worker reads or writes the module's cache entry
}

// New returns a Host.
func New(cfg Config) *Host {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	perModule := min(max(runtime.GOMAXPROCS(0)/2, 2), 4)
	return &Host{cfg: cfg, perModule: perModule, busy: make(chan struct{}, 2*perModule+2), shared: map[moduleKey]*module{}}
}

// ABI implements loader.Loader.
func (*Host) ABI() string { return ABI }

// Load compiles the modules and starts one instance of each.
func (h *Host) Load(ctx context.Context, modules []loader.Module) (loader.Generation, error) {
	g := &generation{host: h, modules: map[string]namedModule{}}
	for _, source := range modules {
		m := h.acquire(source)
		g.modules[source.Name] = namedModule{m, source.Name, source.Deadline}
		err := checkSizes(source.Code)
		if err == nil && !m.proven.Load() {
			err = h.withInstance(ctx, g.modules[source.Name], func(*worker) error { m.proven.Store(true); return nil })
		}
		if err != nil {
			g.Close()
			return nil, fmt.Errorf("module %s: %w", source.Name, err)
		}
	}
	if len(modules) > 0 {
		h.pruneCache()
	}
	return g, nil
}

func (h *Host) acquire(source loader.Module) *module {
	key := moduleKey{sha256.Sum256(source.Code), source.Memory}
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.shared[key]
	if m == nil || sha256.Sum256(m.code) != key.Digest {
		m = &module{key: key, code: source.Code, calls: make(chan struct{}, h.perModule), loading: make(chan struct{}, 1)}
		h.shared[key] = m
		h.modules++
	}
	m.users++
	return m
}

func (h *Host) release(m *module) {
	var unneeded []*worker
	h.mu.Lock()
	if m.users--; m.users == 0 {
		if h.shared[m.key] == m {
			delete(h.shared, m.key)
		}
		if h.modules--; h.modules == 0 {
			unneeded, h.idle = h.idle, nil
		}
	}
	h.mu.Unlock()
	for _, w := range unneeded {
		w.stop()
	}
}

// namedModule is a compiled module with the name that one bundle gives it.
type namedModule struct {
	*module
	name     string
	deadline time.Duration
}

type generation struct {
	host    *Host
	modules map[string]namedModule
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

func (g *generation) Call(ctx context.Context, name string, input []byte) (output []byte, err error) {
	m, ok := g.modules[name]
	if !ok {
		return nil, fmt.Errorf("there is no module %s", name)
	}
	if err := enter(ctx, m.calls); err != nil {
		return nil, err
	}
	defer leave(m.calls)
	deadline := m.deadline + time.Duration(len(input)>>20)*deadlinePerMiB
	err = g.host.withInstance(ctx, m, func(w *worker) error {
		r, err := w.roundTrip(ctx, request{Op: opCall, Key: m.key, Data: input}, deadline)
		output = r.Output
		return err
	})
	return output, err
}

func (g *generation) Close() {
	for _, m := range g.modules {
		g.host.release(m.module)
	}
}
