// This file builds the chain of stages through which an environment's requests pass. In order, they are the choice by
// path (router.go), the request log, access rules and maintenance, the closure, compression, retries, static files and
// the process.

package proxy

import (
	"fmt"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/compress"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/static"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/upstream"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// environment handles the proxy's requests for one environment, which is one entry of the routing table.
type environment struct {
	host     *edge.Host
	journal  *journal.Journal
	gate     access.Gate
	closure  *access.Closure
	upstream *upstream.Upstream
	content  http.Handler // the stages behind the access rules
	handler  http.Handler

	notedBalancer atomic.Bool // whether the output already names a balancer that is not listed
}

func newEnvironment(cfg Config, host *edge.Host, pending journal.Pending) *environment {
	e, files := &environment{host: host, journal: &journal.Journal{Pending: pending}}, static.Files{Root: cfg.Files}
	e.upstream = upstream.New(upstream.Config{Host: host, Journal: e.journal, ErrorPage: files.SendErrorPage, Transport: cfg.Transport})
	e.closure = access.NewClosure(&e.gate)
	e.content = e.closure.Handler(compress.Handler(e.upstream.Retrying(files.Handler(e.upstream))))
	e.handler = e.entrance(e.content, &e.gate)
	return e
}

// entrance returns a handler whose requests count for this environment. Each one is logged, must pass the access rules
// and the maintenance of all gates, and then reaches next.
func (e *environment) entrance(next http.Handler, gates ...*access.Gate) http.Handler {
	chain := logRequests(e.host, access.Handler(e.host, gates, next))
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		x, req := exchange.Begin(w, req, e.upstream.Route(), e.journal)
		x.UnlistedBalancer = e.host.Trust().DropForged(req)
		if x.UnlistedBalancer && !e.notedBalancer.Swap(true) {
			x.Note(fmt.Sprintf("ignored the forwarding headers of %s; if that is your balancer, list it under "+
				"trusted_proxies in fleet.yaml", edge.AddressOf(req.RemoteAddr)))
		}
		chain.ServeHTTP(x, req)
	})
}

// apply updates the environment from a new entry of the routing table. Access rules are set before the route that they protect, and removed after it.
func (e *environment) apply(entry routes.Entry) {
	if entry.Rules != (wire.Rules{}) {
		e.gate.SetRules(entry.Rules)
	}
	e.closure.Set(entry.Closed)
	e.upstream.Set(entry.Backend, entry.Route)
	e.gate.SetRules(entry.Rules)
}

func (e *environment) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	e.handler.ServeHTTP(w, req)
}

// SpeaksTCP implements edge.Service.
func (e *environment) SpeaksTCP() bool { return e.upstream.Route().Protocol == model.ProtocolTCP }

// ServeTCP implements edge.Service.
func (e *environment) ServeTCP(client net.Conn) {
	defer client.Close()
	if e.gate.AdmitsConnection(e.host, client, e.upstream.Route(), e.journal) {
		e.upstream.ServeTCP(client)
	}
}
