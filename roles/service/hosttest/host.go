// Package hosttest runs a real keeper, proxy and link in a testing/synctest bubble, on a real folder, with simulated
// processes and ports.
//
// A simulated program's behaviour comes from its argv. The first word is one of
//
//	serve   runs until it is stopped; answers 200, with its version as the body
//	true    exits with 0
//	false   exits with 1
//
// and these may follow:
//
//	exit-at-start    exits with 1 before it listens
//	never-healthy    answers 503 to health probes
//	host=NAME        answers 400 unless the Host header begins with that name
//	answer-500       answers 500 to all other requests
//	login[=broken]   redirects all requests to /login, which answers 500 if it is broken
//	answer-after=D   takes so long to answer all other requests
//	die-after=2s     exits with 1 after that time
//	take=2s          needs that time before it listens or exits
//	ignore-sigterm   ends only by SIGKILL
//	print=NAME       prints that variable
//	reject=NAME      exits with 1 before it listens, if that variable begins with "wrong"
//	copy=FROM:TO     replaces the content of one volume by that of another
//	declares=FOLDER  its image has this VOLUME
//	writes-there     changes files in that VOLUME
//	only-with=NAME   without this variable, only the first word has an effect
//	only-on=HOST     on other hosts the words above have no effect, and false exits with 0
//
// Other words are ignored. The scripts of a database elsewhere are simulated too; see external.go.
package hosttest

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/keeper"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/link"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Network is the part of netsim.Network that a host uses.
type Network interface {
	Listen(address string) net.PacketConn
	Plug(address string)
	Unplug(address string)
}

// Config configures a simulated host. All fields but Neighbours are required.
type Config struct {
	Dir      string
	Identity *pki.Identity // a host identity, whose id is the host's name
	Network  Network
	Address  string
	Daemons  []string // the addresses at which the daemons accept agents
	Logger   *slog.Logger
	// Neighbours connects the hosts that pass visitors to each other.
	Neighbours *Neighbours
}

// Host is one simulated host. Call the methods that start and stop it from one goroutine; the others from any.
type Host struct {
	Name string

	t          testing.TB
	cfg        Config
	stopLink   func()
	migrate    atomic.Pointer[func(environment, version string)]
	stopKeeper func(planned bool)
	hidden     string // a capability that the keeper pretends to lack

	refillSteps sync.Map // has "ENVIRONMENT STEP"

	mu       sync.Mutex
	machine  *machine // the machine of the current boot
	ran      []string
	diskFull bool
	tags     map[string]string // the digests that MoveTag has set, by the image's name
	befores  map[string]int    // the number of running `before` commands, by environment
}

// Start starts a host's keeper and link. The caller must Stop it before the bubble ends.
func Start(t testing.TB, cfg Config) *Host {
	h := &Host{Name: cfg.Identity.Subject().ID, t: t, cfg: cfg, befores: map[string]int{}, tags: map[string]string{}}
	h.StartKeeper()
	h.StartLink()
	if cfg.Neighbours != nil {
		cfg.Neighbours.hosts.Store(privateAddress(cfg.Address), h)
	}
	return h
}

// Address returns the address of the link's socket, with which tests can partition the network.
func (h *Host) Address() string { return h.cfg.Address }

// Dir is the keeper's folder.
func (h *Host) Dir() string { return h.cfg.Dir }

// SetSecret writes a secret of an environment.
func (h *Host) SetSecret(environment, name, value string) {
	dir := filepath.Join(h.cfg.Dir, "secrets", environment)
	require.NoError(h.t, os.MkdirAll(dir, 0o700))
	require.NoError(h.t, os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600))
}

// HideCapability makes the keeper look like an older one that lacks a capability, from its next start on.
func (h *Host) HideCapability(name string) { h.hidden = name }

// FillDisk sets whether the disk looks full when the keeper unpacks a revision.
func (h *Host) FillDisk(full bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.diskFull = full
}

// HangKeeper stops the keeper from reading and writing its socket, as SIGSTOP does, or lets it continue. What the link
// sends meanwhile waits in the socket. The keeper's timers and its services continue.
func (h *Host) HangKeeper(hung bool) { h.booted().socket.hang(hung) }

// OnBefore makes each `before` command call a function when it starts, which stands for what a migration does to a database.
func (h *Host) OnBefore(migrate func(environment, version string)) { h.migrate.Store(&migrate) }

// HasRun reports whether a refill has run a step, such as "empty", in an environment since the last call. The simulated
// servers have neither psql nor redis-cli.
func (h *Host) HasRun(environment, step string) bool {
	_, has := h.refillSteps.LoadAndDelete(environment + " " + step)
	return has
}

// RunsBefore reports whether the environment's `before` command is running.
func (h *Host) RunsBefore(environment string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.befores[environment] > 0
}

func (h *Host) countBefore(environment string, change int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.befores[environment] += change
}

// StartKeeper starts the keeper, unless it runs.
func (h *Host) StartKeeper() {
	if h.stopKeeper != nil {
		return
	}
	m := newMachine(h)
	h.mu.Lock()
	h.machine = m
	h.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	done, stop := make(chan error, 1), make(chan struct{})
	go func() {
		err := keeper.Keep(ctx, keeper.Config{
			Host: h.Name, Dir: h.cfg.Dir, Secrets: filepath.Join(h.cfg.Dir, "secrets"), Machine: m, Logger: h.cfg.Logger,
			Private: privateAddress(h.cfg.Address), Stop: stop, Proxy: m.front, Dial: h.dial,
		}, m.socket)
		m.front.Close()
		done <- err
	}()
	h.stopKeeper = func(planned bool) {
		defer cancel()
		if planned {
			close(stop)
		} else {
			cancel() // Cancel the keeper's context first, so that the keeper does not react when its processes die.
			close(m.off)
		}
		require.NoError(h.t, <-done)
	}
}

// privateAddress returns the IP address in a host:port string, or "" if the host part is not an IP address.
func privateAddress(socket string) string {
	if ip, _, _ := net.SplitHostPort(socket); net.ParseIP(ip) != nil {
		return ip
	}
	return ""
}

// KillKeeper ends the keeper and all its processes at once.
func (h *Host) KillKeeper() { h.endKeeper(false) }

// StopKeeper does what SIGTERM does, and returns when the keeper has stopped its services and exited.
func (h *Host) StopKeeper() { h.endKeeper(true) }

func (h *Host) endKeeper(planned bool) {
	if h.stopKeeper != nil {
		h.stopKeeper(planned)
		h.stopKeeper = nil
	}
}

// StartLink starts the link, unless it runs.
func (h *Host) StartLink() {
	if h.stopLink != nil {
		return
	}
	h.cfg.Network.Plug(h.cfg.Address)
	subject := h.cfg.Identity.Subject()
	endpoint, err := transport.Listen(transport.Config{
		Conn: h.cfg.Network.Listen(h.cfg.Address), Identity: h.cfg.Identity, Now: time.Now,
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: subject.Cluster, ID: subject.ID, ProtocolMin: 1, ProtocolMax: 1}
		},
	})
	require.NoError(h.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		link.Run(ctx, link.Config{
			Endpoint: endpoint, Daemons: h.cfg.Daemons, Build: "hosttest", Logger: h.cfg.Logger,
			DialKeeper: func(ctx context.Context) (net.Conn, error) { return h.booted().socket.dial(ctx) },
		})
	})
	h.stopLink = func() {
		cancel()
		running.Wait()
		require.NoError(h.t, endpoint.Close())
	}
}

// KillLink ends the link without notifying its daemon.
func (h *Host) KillLink() {
	h.cfg.Network.Unplug(h.cfg.Address)
	h.endLink()
}

func (h *Host) endLink() {
	if h.stopLink != nil {
		h.stopLink()
		h.stopLink = nil
	}
}

// Reboot cuts the power, unless the host is stopped, and starts it again. Network partitions remain.
func (h *Host) Reboot() {
	h.KillLink()
	h.KillKeeper()
	h.StartKeeper()
	h.StartLink()
}

// Stop shuts the host down: first the link, which notifies its daemon, and then the keeper and its processes. Reboot starts the host again.
func (h *Host) Stop() {
	h.endLink()
	h.KillKeeper()
}

func (h *Host) booted() *machine {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.machine
}

// Request sends a GET to an environment's public port. It returns status 0 if the port is closed, and no version if
// no process answered. Like a real request, it may wait up to 2 s for a process that is being restarted.
func (h *Host) Request(environment string) (status int, version string) {
	return h.get(environment, "/")
}

// Visit is like Request, but gets the given URL from the HTTP port that serves the host's domains.
func (h *Host) Visit(url string) (status int, version string) {
	return h.get(string(routes.HTTPPort), url)
}

// Post is like Visit, but sends a request that writes. It returns status 0 if the port is closed.
func (h *Host) Post(url string) (status int) {
	if w := h.Send(string(routes.HTTPPort), httptest.NewRequest(http.MethodPost, url, nil)); w != nil {
		return w.Code
	}
	return 0
}

// CheckReadiness does what a balancer's check does. It returns status 0 if the port is closed.
func (h *Host) CheckReadiness() (status int) {
	status, _ = h.Visit(model.ReadyPath)
	return status
}

// Send is like Request, but sends the given request. It returns nil if the port is closed.
func (h *Host) Send(environment string, req *http.Request) *httptest.ResponseRecorder {
	server := h.booted().system.server(environment)
	if server == nil {
		return nil
	}
	w := httptest.NewRecorder()
	server.handler.ServeHTTP(w, req)
	return w
}

func (h *Host) get(port, target string) (status int, version string) {
	w := h.Send(port, httptest.NewRequest(http.MethodGet, target, nil))
	if w == nil {
		return 0, ""
	}
	return w.Code, w.Header().Get(versionHeader)
}

// Running returns the version of each running service process of the environment, in sorted order.
func (h *Host) Running(environment string) []string {
	var versions []string
	for _, p := range h.booted().processesOf(environment) {
		versions = append(versions, p.version)
	}
	slices.Sort(versions)
	return versions
}

// KillProcess kills the `run` processes of a version, and reports whether there was one.
func (h *Host) KillProcess(environment, version string) (found bool) {
	for _, p := range h.booted().processesOf(environment) {
		if p.version == version {
			p.kill()
			<-p.gone
			found = true
		}
	}
	return found
}

// Ran returns the one-shot commands that were started, over all boots, such as "before shop/production 1.4.0".
// The first word is before, activate, check, task or exec.
func (h *Host) Ran() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.ran)
}
