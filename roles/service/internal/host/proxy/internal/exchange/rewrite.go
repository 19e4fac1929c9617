// This file directs a request to its next hop, and stops net/http from altering the request's path and headers.

package exchange

import (
	"fmt"
	"net/http/httputil"
	"strings"
)

// Direct sends the outgoing request to address, with the incoming request's path, query and trailers.
func Direct(r *httputil.ProxyRequest, address string) {
	r.Out.URL.Scheme, r.Out.URL.Host = "http", address
	r.Out.URL.RawQuery = r.In.URL.RawQuery // httputil drops parameters that Go cannot parse
	// Use the incoming request's trailer map instead of httputil's copy, which was made before the trailer values arrived.
	r.Out.Trailer = r.In.Trailer
	// Go re-encodes a path that contains a character such as |, and that would turn %2F into a slash. So pass the original path on.
	switch path, _, _ := strings.Cut(r.In.RequestURI, "?"); {
	case strings.HasPrefix(path, "//"): // URL.Opaque cannot be used here, because Go would treat what follows "//" as a host name.
		r.Out.URL.RawPath = escapeUnsafe(path)
	case strings.HasPrefix(path, "/"):
		r.Out.URL.Opaque = path
	}
}

// KeepHeaders copies the named headers, if the incoming request has them. httputil removes the forwarding headers.
func KeepHeaders(r *httputil.ProxyRequest, names ...string) {
	for _, name := range names {
		if values := r.In.Header[name]; values != nil {
			r.Out.Header[name] = values
		}
	}
}

// escapeUnsafe escapes the bytes that a URL's path may not have, and leaves all escapes as they are.
func escapeUnsafe(path string) string {
	var out strings.Builder
	for _, c := range []byte(path) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"#<>\\^`{|}", c) >= 0 {
			fmt.Fprintf(&out, "%%%02X", c)
		} else {
			out.WriteByte(c)
		}
	}
	return out.String()
}
