// This file builds the chain of stages through which an environment's requests pass.

package proxy

import (
	"net"
	"net/http"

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
	upstream *upstream.Upstream
	handler  http.Handler
}

func newEnvironment(cfg Config, host *edge.Host, pending journal.Pending) *environment {
	e, files := &environment{host: host, journal: &journal.Journal{Pending: pending}}, static.Files{Root: cfg.Files}
	e.upstream = upstream.New(upstream.Config{Host: host, Journal: e.journal, ErrorPage: files.SendErrorPage, Transport: cfg.Transport})
	e.handler = e.chain(files)
	return e
}

// chain builds the proxy's handler from its middleware stages. They are listed in the order in which a request passes through them.
func (e *environment) chain(files static.Files) http.Handler {
	return logRequests(e.host,
		e.gate.Handler(e.host, // checks the access rule, and then maintenance mode
			compress.Handler(
				e.upstream.Retrying(
					files.Handler(
						e.upstream)))))
}

// apply updates the environment from a new entry of the routing table. Access rules are set before the route that they protect, and removed after it.
func (e *environment) apply(entry routes.Entry) {
	if entry.Rules != (wire.Rules{}) {
		e.gate.SetRules(entry.Rules)
	}
	e.upstream.Set(entry.Backend, entry.Route)
	e.gate.SetRules(entry.Rules)
}

func (e *environment) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	e.host.Trust().DropForged(req)
	e.handler.ServeHTTP(exchange.Begin(w, req, e.upstream.Route(), e.journal))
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
