// This file has the middleware for all requests: request ids, panic recovery, the header limit, and protection against
// forged browser requests.

package server

import (
	"errors"
	"fmt"
	"mime"
	"net"
	"net/http"
	"runtime/debug"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// These errors reject malformed requests.
var (
	errHost = &access.Fault{
		Status: http.StatusMisdirectedRequest, Code: "FY-API-007", Message: "the Host header does not name this machine",
		Hint: "use the listener's address, localhost, or a name from api.hosts; other names are refused because a web page could point them here",
	}
	errOrigin = &access.Fault{
		Status: http.StatusForbidden, Code: "FY-API-008", Message: "a request from another origin may not change anything",
		Hint: "use the command line, or the console of this daemon",
	}
	errContentType = &access.Fault{
		Status: http.StatusUnsupportedMediaType, Code: "FY-API-011", Message: "the request body has a content type that this path does not accept",
		Hint: "send Content-Type: application/json; an upload sends application/octet-stream",
	}
	errHeader = &access.Fault{
		Status: http.StatusRequestHeaderFieldsTooLarge, Code: "FY-API-012", Message: fmt.Sprintf("the header is larger than %d bytes", MaxHeader),
	}
)

// wrap adds the checks that apply to every request. If web is true, it also adds the checks that
// matter only for browsers. A Unix socket does not need those, because no browser can reach it.
func (s *Server) wrap(next http.Handler, web bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.active.begin()
		defer s.active.end()
		id := ulid.Make().String()
		h := w.Header()
		h.Set(access.RequestIDHeader, id)
		h.Set("X-Content-Type-Options", "nosniff")
		defer s.recovered(w, r, id)
		err := s.admissible(r, web)
		if err == nil && web && isForwarded(r) {
			r, err = s.cfg.Access.Public.admit(r)
		}
		if err != nil {
			access.WriteError(w, err)
			return
		}
		if s.declines(r) {
			access.WriteError(w, access.ErrSick) // Omit the cause, because the caller is not authenticated yet.
			return
		}
		next.ServeHTTP(w, r)
	})
}

// declines reports whether to reject a request because this daemon is sick (slow or faulty). It does so only if the client has another daemon to try.
func (s *Server) declines(r *http.Request) bool {
	return r.Header.Get(access.AlternativeHeader) == "true" && s.cfg.Sickness != nil && s.cfg.Sickness() != ""
}

// admissible rejects oversized headers, cross-site request forgery (CSRF), and DNS rebinding, in which a foreign name resolves to this machine.
func (s *Server) admissible(r *http.Request, web bool) error {
	switch {
	case headerSize(r) > MaxHeader:
		return errHeader
	case !web:
		return nil
	case !s.ownName(r) && !isForwarded(r): // PublicName.admit checks the name of a forwarded request.
		return errHost.Because("the Host header %q does not name this machine", r.Host)
	case s.origin.Check(r) != nil:
		return errOrigin
	}
	return nil
}

// recovered turns a handler's panic into a 500 response, and logs the stack. It lets
// http.ErrAbortHandler propagate, because handlers use that to abort a connection on purpose.
func (s *Server) recovered(w http.ResponseWriter, r *http.Request, id string) {
	cause := recover()
	if cause == nil {
		return
	}
	if err, ok := cause.(error); ok && errors.Is(err, http.ErrAbortHandler) {
		panic(cause)
	}
	stack := debug.Stack()
	if p, passedOn := cause.(*tasks.Panic); passedOn {
		cause, stack = p.Value, p.Stack
	}
	s.cfg.Logger.Error("handler panicked", "request", id, "method", r.Method, "path", r.URL.Path, "panic", cause, "stack", string(stack))
	access.WriteError(w, errors.New("panic"))
}

// logFailures logs the cause of every 500 under the request's id.
func (s *Server) logFailures(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(failureWriter{w, func(cause error) {
			s.cfg.Logger.Error("request failed", "request", w.Header().Get(access.RequestIDHeader), "method", r.Method, "path", r.URL.Path, "error", cause)
		}}, r)
	})
}

// failureWriter is a ResponseWriter to which access.WriteError passes the cause of a failure, so that it can be logged.
type failureWriter struct {
	http.ResponseWriter
	log func(error)
}

func (w failureWriter) InternalError(cause error)   { w.log(cause) }
func (w failureWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// headerSize returns the header's approximate size on the wire, in bytes.
func headerSize(r *http.Request) int {
	n := len(r.Method) + len(r.RequestURI) + len(r.Host)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v) + len(": \r\n")
		}
	}
	return n
}

// ownName reports whether the Host header means this machine: a loopback
// address, the address at which the connection arrived, or a configured name.
func (s *Server) ownName(r *http.Request) bool {
	host, port, err := net.SplitHostPort(r.Host)
	if err != nil { // Parse it again with an empty port, because the Host header may have none.
		host, port, err = net.SplitHostPort(r.Host + ":")
	}
	if err != nil || strings.Trim(port, "0123456789") != "" {
		return false
	}
	// Only IPv6 addresses have brackets. SplitHostPort has already checked that they are paired, and removed them.
	if strings.HasPrefix(r.Host, "[") != strings.Contains(host, ":") {
		return false
	}
	if ip := net.ParseIP(host); ip != nil {
		here, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		return ip.IsLoopback() || ok && here.IP.Equal(ip)
	}
	for _, name := range s.cfg.Access.Hosts {
		if strings.EqualFold(host, name) {
			return true
		}
	}
	return strings.EqualFold(host, "localhost")
}

// checkType requires the route's content type. This blocks cross-site requests, because a browser
// cannot send JSON or an upload without a CORS preflight.
func checkType(r *http.Request, upload bool) error {
	if r.ContentLength == 0 {
		return nil
	}
	given, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case err != nil:
		return errContentType.Because("the request has a body but no valid Content-Type")
	case !upload && given != "application/json":
		return errContentType.Because("this path takes application/json, not %s", given)
	case upload && (given == "application/x-www-form-urlencoded" || given == "multipart/form-data" || given == "text/plain"):
		return errContentType.Because("an upload cannot have the content type %s", given)
	}
	return nil
}
