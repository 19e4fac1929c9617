// Package proxy serves the public ports of a host. It runs as a child process of the keeper, and follows the routing table that
// package front sends to it. A request passes package edge, and then its environment's chain, which environment.go
// builds.
//
// This file applies the table, and collects the counts and logs for the keeper.
package proxy

import (
	"context"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/console"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/upstream"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Config holds the settings that do not change while a proxy runs.
type Config struct {
	// Files is the folder that contains all static files.
	Files *os.Root
	// SecurePort is the port to which redirects to HTTPS lead.
	SecurePort int
	// Transport reaches the processes. It defaults to TCP connections.
	Transport http.RoundTripper
	// Dial connects to other hosts. It defaults to TCP connections.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Proxy serves the environments of one host. It is safe for concurrent use.
type Proxy struct {
	cfg     Config
	pending journal.Pending
	host    *edge.Host
	sites   *edge.Sites
	console *console.Handler

	mu           sync.Mutex
	environments map[string]*environment
}

// New returns a proxy with an empty table.
func New(cfg Config) *Proxy {
	pending := make(journal.Pending, 1)
	host := edge.NewHost(pending)
	if cfg.Dial != nil {
		host.Dial = cfg.Dial
	}
	return &Proxy{
		cfg: cfg, pending: pending, host: host, sites: edge.NewSites(host, cfg.SecurePort), console: console.New(host),
		environments: map[string]*environment{},
	}
}

// NewTransport returns a transport that connects to a process in the same way as the proxy.
func NewTransport(protocol model.Protocol) *http.Transport { return upstream.NewTransport(protocol) }

// environment returns the environment with the given name, and creates it if it is new.
func (p *Proxy) environment(name string) *environment {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.environments[name] == nil {
		p.environments[name] = newEnvironment(p.cfg, p.host, p.pending)
	}
	return p.environments[name]
}

func (p *Proxy) all() map[string]*environment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.environments)
}

// Apply makes the proxy use a new routing table. Only one goroutine may call it.
func (p *Proxy) Apply(table routes.Table) {
	var sites []edge.Site
	for _, name := range slices.Sorted(maps.Keys(table)) {
		e, entry := p.environment(name), table[name]
		e.apply(entry)
		handler := p.routing(e, entry.Paths)
		for _, domain := range entry.Domains {
			site := edge.Site{Domain: domain, Environment: name, RedirectTo: entry.RedirectTo, Handler: handler}
			site.Serves = entry.Version != "" || name == wire.ConsoleSite
			if name == wire.ConsoleSite {
				p.console.SetDaemons(domain.Daemons)
				site.Handler = p.console
			}
			sites = append(sites, site)
		}
	}
	p.sites.Replace(sites)
}

// Handler returns the handler of a port.
func (p *Proxy) Handler(port routes.PortName) http.Handler {
	if port.Shared() {
		return p.sites
	}
	return p.environment(string(port))
}

// Serve starts the server of a port.
func (p *Proxy) Serve(listener net.Listener, port routes.PortName) Server {
	if port.Shared() {
		return edge.ServeSites(listener, port, p.sites)
	}
	return edge.ServeService(listener, port, p.host, p.environment(string(port)))
}

// Busy lists the addresses of the backends that still have open requests or connections, for routes.Ack.Busy.
func (p *Proxy) Busy() (addresses []string) {
	for _, e := range p.all() {
		addresses = append(addresses, e.upstream.Busy()...)
	}
	return addresses
}

// TakeCounts returns the counts of the environments that had requests, and resets them.
func (p *Proxy) TakeCounts() (list []routes.Usage) {
	for name, e := range p.all() {
		u := routes.Usage{Environment: name, Traffic: e.journal.TakeTraffic(), Outcomes: e.upstream.TakeOutcomes(), Refused: e.journal.TakeRefusals()}
		if u.Traffic.Requests+u.Traffic.Errors > 0 || u.Answered+u.Failed > 0 || u.Suspects != 0 || u.Refused.Count > 0 {
			list = append(list, u)
		}
	}
	return list
}

func (p *Proxy) takeRecords() (list []routes.Usage) {
	for name, e := range p.all() {
		for _, record := range e.journal.TakeRecords(e.upstream.Route().Version) {
			list = append(list, routes.Usage{Environment: name, Record: record})
		}
	}
	return list
}

func (p *Proxy) takeVisits() []routes.Usage {
	if visits := p.host.TakeVisits(); visits != (routes.Visits{}) {
		return []routes.Usage{{Visits: visits}}
	}
	return nil
}
