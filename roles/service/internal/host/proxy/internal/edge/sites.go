// This file routes requests by domain name. It chooses certificates by SNI, answers ACME challenges, and redirects to HTTPS or to the main domain.

package edge

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/relay"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Sites handles requests on the host's HTTP and HTTPS ports, which all domains share.
type Sites struct {
	host       *Host
	securePort string // the port to which redirects to HTTPS lead
	names      atomic.Pointer[names]
}

// Site is one domain of an environment.
type Site struct {
	wire.Domain
	Environment string
	// RedirectTo is the environment's main domain, if the others redirect to it.
	RedirectTo string
	Handler    http.Handler
	// Serves is false while this host has no version of the environment, as the target of a move has until its switch.
	Serves bool

	certificate *tls.Certificate // nil until the domain has one
	elsewhere   *relay.Site      // nil unless visitors are passed to another host
}

// names maps each domain to its site. It never changes once it is published.
type names map[string]*Site

// NewSites returns a handler without sites.
func NewSites(host *Host, securePort int) *Sites {
	ss := &Sites{host: host, securePort: strconv.Itoa(securePort)}
	ss.names.Store(&names{})
	return ss
}

// Replace replaces the set of served sites. If two sites have the same domain name, the one with the
// later Since time is used. The names in the host's relay table are added, unless this host serves them.
// Replace must be called from only one goroutine.
func (ss *Sites) Replace(list []Site) {
	before, all := *ss.names.Load(), names{}
	for _, s := range list {
		if other := all[s.Name]; other != nil && other.Since.After(s.Since) {
			continue
		}
		if old := before[s.Name]; old != nil && old.PEM == s.PEM {
			s.certificate = old.certificate
		} else if pair, err := tls.X509KeyPair([]byte(s.PEM), []byte(s.PEM)); err == nil {
			s.certificate = &pair
		}
		all[s.Name] = &s
	}
	for name, remote := range ss.host.Relay().Sites() {
		if all[name] == nil {
			all[name] = &Site{}
		}
		if !all[name].Serves {
			all[name].elsewhere = remote
		}
	}
	ss.names.Store(&all)
}

// find returns the site that matches an HTTP Host header or a TLS server name, or nil if none does.
func (n names) find(host string) *Site {
	name, _, _ := strings.Cut(host, ":") // this mangles an IPv6 address, but that matches no domain anyway
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	if s := n[name]; s != nil {
		return s
	}
	return n[model.Wildcard(name)]
}

// tlsConfig returns the configuration of HTTPSPort. An unknown name gets the alert unrecognized_name. open counts the
// connections that are passed to other hosts.
func (ss *Sites) tlsConfig(open *atomic.Int64) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return nil, ss.passTLS(hello, open)
		},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if s := ss.names.Load().find(hello.ServerName); s != nil {
				return s.certificate, nil
			}
			return nil, nil
		},
	}
}

const challengePath = "/.well-known/acme-challenge/"

var challengeToken = lazyregexp.New(`^[A-Za-z0-9_-]{1,256}$`)

func (ss *Sites) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if req.URL.Path == model.ReadyPath {
		ss.host.serveReadiness(w)
		return
	}
	if ss.host.answer() == routes.Stopping {
		// A request that another host has passed on does not show that the balancer still uses this one.
		if _, wasPassed := relay.SenderOf(req); !wasPassed {
			ss.host.addVisits(routes.Visits{Requests: 1})
		}
	}
	token, challenged := strings.CutPrefix(req.URL.Path, challengePath)
	all := ss.names.Load()
	s := all.find(req.Host)
	if s == nil && challenged && ss.host.Relay().HasHosts() {
		s = ss.awaitName(req)
	}
	if s == nil {
		http.NotFound(w, req)
		return
	}
	if s.elsewhere != nil && ss.passRequest(w, req, s) {
		return
	}
	if req.TLS != nil {
		// A browser may reuse a TLS connection for any domain in the server's certificate. If this connection
		// was opened for another environment, reply with 421, which makes the browser open a new one.
		if asked := all.find(req.TLS.ServerName); asked == nil || asked.Environment != s.Environment {
			http.Error(w, "this connection was opened for another domain", http.StatusMisdirectedRequest)
			return
		}
	}
	secure := req.TLS != nil || ss.host.Trust().fromBalancer(req) && strings.EqualFold(req.Header.Get("X-Forwarded-Proto"), "https")
	switch main := (*all)[s.RedirectTo]; {
	case challenged && s.Thumbprint != "" && challengeToken.MatchString(token):
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		_, _ = io.WriteString(w, token+"."+s.Thumbprint) // The error is ignored, because the certificate authority reports a broken connection itself.
	case challenged && s.Thumbprint != "":
		http.NotFound(w, req)
	case main != nil && main != s && main.Environment == s.Environment && (main.certificate != nil || main.TLS == model.TLSNone):
		ss.redirect(w, req, main.Name, secure || main.TLS != model.TLSNone)
	case secure, s.TLS == model.TLSNone:
		s.Handler.ServeHTTP(w, req)
	case s.certificate == nil:
		w.Header().Set("Retry-After", "10")
		http.Error(w, "this name has no certificate yet", http.StatusServiceUnavailable)
	default:
		name, _, _ := strings.Cut(req.Host, ":")
		ss.redirect(w, req, name, true)
	}
}

// redirect redirects the request to the given host name. The new URL has a port only if the request's Host header has
// one. A request without a port is assumed to come through a load balancer or router that uses the standard ports.
func (ss *Sites) redirect(w http.ResponseWriter, req *http.Request, host string, secure bool) {
	_, port, _ := strings.Cut(req.Host, ":")
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	if secure && req.TLS == nil && port != "" && port != "80" {
		port = ss.securePort
	}
	if port != "" && port != "80" {
		host = net.JoinHostPort(host, port)
	}
	status := http.StatusPermanentRedirect // Status 308 makes the client keep the method and the body.
	if req.Method == http.MethodGet || req.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	w.Header().Set("Location", scheme+host+"/"+strings.TrimPrefix(req.URL.RequestURI(), "/"))
	w.WriteHeader(status)
}
