// Routing by name: certificates by SNI, the redirect to HTTPS, and the answers to ACME challenges.

package proxy

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

type site struct {
	wire.Domain
	router      *Router
	certificate *tls.Certificate // nil: it has none yet
}

// names maps each domain to its site. It never changes once it is published.
type names map[string]*site

func sameDomain(a, b wire.Domain) bool {
	same := a.Since.Equal(b.Since)
	a.Since = b.Since
	return same && a == b
}

// index builds the names from the hub's domains. The caller holds the mutex.
func (h *Hub) index() *names {
	before, all := *h.names.Load(), names{}
	for environment, list := range h.domains {
		for _, d := range list {
			if other := all[d.Name]; other != nil && other.Since.After(d.Since) {
				continue
			}
			s := &site{Domain: d, router: h.router(environment)}
			if old := before[d.Name]; old != nil && old.PEM == d.PEM {
				s.certificate = old.certificate
			} else if pair, err := tls.X509KeyPair([]byte(d.PEM), []byte(d.PEM)); err == nil {
				s.certificate = &pair
			}
			all[d.Name] = s
		}
	}
	return &all
}

// find returns the site of a Host header or a server name; nil if there is none.
func (n names) find(host string) *site {
	name, _, _ := strings.Cut(host, ":") // an IPv6 address is no domain either way
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	if s := n[name]; s != nil {
		return s
	}
	return n[model.Wildcard(name)]
}

// NeededPorts reports which of the two ports the present domains need.
func (h *Hub) NeededPorts() map[PortName]bool {
	needed := map[PortName]bool{}
	for _, s := range *h.names.Load() {
		needed[HTTPPort], needed[HTTPSPort] = true, needed[HTTPSPort] || s.TLS != model.TLSNone
	}
	return needed
}

// TLS returns the configuration of HTTPSPort. An unknown name gets the alert unrecognized_name.
func (h *Hub) TLS() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if s := h.names.Load().find(hello.ServerName); s != nil {
			return s.certificate, nil
		}
		return nil, nil
	}}
}

const challengePath = "/.well-known/acme-challenge/"

var challengeToken = regexp.MustCompile(`^[A-Za-z0-9_-]{1,256}$`)

func (h *Hub) serveDomain(w http.ResponseWriter, req *http.Request) {
	if req.URL.Path == model.ReadyPath {
		h.serveReadiness(w)
		return
	}
	if h.stopping() {
		h.addVisits(Visits{Requests: 1})
	}
	all := h.names.Load()
	s := all.find(req.Host)
	if s == nil {
		http.NotFound(w, req)
		return
	}
	if req.TLS != nil {
		// A browser reuses a connection for every name of its certificate, and opens another one after this answer.
		if asked := all.find(req.TLS.ServerName); asked == nil || asked.router != s.router {
			http.Error(w, "this connection was opened for another name", http.StatusMisdirectedRequest)
			return
		}
	}
	token, challenged := strings.CutPrefix(req.URL.Path, challengePath)
	secure := req.TLS != nil || h.trust.Load().Covers(req) && strings.EqualFold(req.Header.Get("X-Forwarded-Proto"), "https")
	switch main := (*all)[s.router.route.Load().RedirectTo]; {
	case challenged && s.Thumbprint != "" && challengeToken.MatchString(token):
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		_, _ = io.WriteString(w, token+"."+s.Thumbprint) // the authority reports a broken connection
	case challenged && s.Thumbprint != "":
		http.NotFound(w, req)
	case main != nil && main != s && main.router == s.router && (main.certificate != nil || main.TLS == model.TLSNone):
		redirect(w, req, main.Name, secure || main.TLS != model.TLSNone)
	case secure, s.TLS == model.TLSNone:
		s.router.ServeHTTP(w, req)
	case s.certificate == nil:
		w.Header().Set("Retry-After", "10")
		http.Error(w, "this name has no certificate yet", http.StatusServiceUnavailable)
	default:
		name, _, _ := strings.Cut(req.Host, ":")
		redirect(w, req, name, true)
	}
}

// httpsPort is the key under which a server's context holds the port of HTTPSPort.
type httpsPort struct{}

// redirect names a port only if the request did. Otherwise something in front maps the usual ports to this host's.
func redirect(w http.ResponseWriter, req *http.Request, host string, secure bool) {
	_, port, _ := strings.Cut(req.Host, ":")
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	if moved, _ := req.Context().Value(httpsPort{}).(string); secure && req.TLS == nil && port != "" && port != "80" {
		port = moved
	}
	if port != "" && port != "80" {
		host = net.JoinHostPort(host, port)
	}
	status := http.StatusPermanentRedirect // keeps the method and the body
	if req.Method == http.MethodGet || req.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	w.Header().Set("Location", scheme+host+"/"+strings.TrimPrefix(req.URL.RequestURI(), "/"))
	w.WriteHeader(status)
}
