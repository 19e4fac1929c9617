// This file passes plain HTTP on. It goes request by request, because one connection may carry those of several sites.

package relay

import (
	"context"
	"encoding/hex"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// passage is the value in a request's context that tells the transport where to connect, and for whom.
type passage struct {
	site    *Site
	visitor netip.AddrPort
}

type passageKey struct{}

func newTransport() *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			p := ctx.Value(passageKey{}).(passage)
			return p.site.connect(ctx, routes.HTTPPort, p.visitor, nil)
		},
		DisableCompression: true,
		// A connection serves only one visitor, so it is not worth keeping for long.
		IdleConnTimeout:       2 * time.Second,
		ExpectContinueTimeout: time.Second,
	}
}

// ServeHTTP passes a request on unchanged. The site's host decides which of its forwarding headers to believe.
func (s *Site) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	x, req := exchange.Begin(w, req, nil, nil)
	x.SkipCount()                                     // The site's host counts and logs the request.
	visitor, _ := netip.ParseAddrPort(req.RemoteAddr) // A TCP connection has a valid address.
	forwarder := httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			// The transport keeps its connections by this name, and each states the address of one visitor.
			pool := hex.EncodeToString([]byte(strings.ToLower(req.Host) + " " + req.RemoteAddr))
			exchange.Direct(r, pool)
			exchange.KeepHeaders(r, "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto")
		},
		Transport: s.table.plain,
		ErrorLog:  log.New(io.Discard, "", 0), // Its errors come from clients that disconnect.
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
			x.Local = true
			http.Error(w, "the host of this site does not answer", http.StatusBadGateway)
		},
	}
	forwarder.ServeHTTP(x, req.WithContext(context.WithValue(req.Context(), passageKey{}, passage{s, visitor})))
}
