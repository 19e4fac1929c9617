// This file answers CORS preflight requests for a password-protected site. They are never forwarded to the application.
// Anybody can send one without the password, and many applications answer OPTIONS with the same content as GET.

package access

import (
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
)

// isPreflightFrom reports whether a request is a preflight from one of the origins.
func isPreflightFrom(origins []string, req *http.Request) bool {
	isPreflight := req.Method == http.MethodOptions && req.Header.Get("Access-Control-Request-Method") != ""
	return isPreflight && slices.ContainsFunc(origins, func(origin string) bool { return canonicalOrigin(origin) == req.Header.Get("Origin") })
}

// canonicalOrigin spells an origin as a browser does.
func canonicalOrigin(origin string) string {
	origin = strings.ToLower(strings.TrimSuffix(origin, "/"))
	if strings.HasPrefix(origin, "https:") {
		return strings.TrimSuffix(origin, ":443")
	}
	return strings.TrimSuffix(origin, ":80")
}

// allowPreflight approves a CORS preflight request. The actual request that follows still needs the password.
func allowPreflight(x *exchange.Exchange, req *http.Request) {
	x.Local = true
	x.SkipCount()
	h := x.Header()
	h.Set("Access-Control-Allow-Origin", req.Header.Get("Origin"))
	h.Set("Access-Control-Allow-Credentials", "true")
	h["Access-Control-Allow-Methods"] = req.Header["Access-Control-Request-Method"]
	h["Access-Control-Allow-Headers"] = req.Header["Access-Control-Request-Headers"]
	h.Set("Cache-Control", "no-store")
	x.WriteHeader(http.StatusNoContent)
}
