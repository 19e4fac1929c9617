// This file delays the success response to a change until PostgreSQL has confirmed that its synchronous standby has the change.

package server

import (
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// changesDatabase reports whether an API route writes to PostgreSQL. It always returns false for cluster administration
// routes and for an embedding program's routes, because those may have to work while PostgreSQL is down.
func changesDatabase(route access.Route) bool {
	ofCluster := strings.HasPrefix(string(route.Permission), "cluster.")
	return route.Method != http.MethodGet && !route.Stream && route.Permission.Known() && !ofCluster
}

// confirmed wraps the handler of a route that writes to the database. It runs the check from
// Config.Confirmation before a success response is sent, and sends an error instead if the check fails.
func (s *Server) confirmed(route access.Route, next http.Handler) http.Handler {
	if s.cfg.Confirmation == nil || !changesDatabase(route) {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		confirm := s.cfg.Confirmation()
		out := &confirmingWriter{ResponseWriter: w, confirm: func() error { return confirm(r.Context()) }}
		next.ServeHTTP(out, r)
		out.begin()
	})
}

// confirmingWriter calls confirm before it sends a successful status.
type confirmingWriter struct {
	http.ResponseWriter
	confirm  func() error
	begun    bool // whether the final status has been sent
	replaced bool // whether an error has replaced the handler's response
}

func (w *confirmingWriter) WriteHeader(status int) {
	if w.begun {
		return
	}
	w.begun = status >= http.StatusOK
	if w.begun && status < http.StatusMultipleChoices {
		if err := w.confirm(); err != nil {
			w.replaced = true
			w.Header().Del("Content-Length")
			w.Header().Del("Location")
			access.WriteError(w.ResponseWriter, err)
			return
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

// begin sends status 200, which net/http assumes if a handler sets no status.
func (w *confirmingWriter) begin() { w.WriteHeader(http.StatusOK) }

func (w *confirmingWriter) Write(b []byte) (int, error) {
	if w.begin(); w.replaced {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}

func (w *confirmingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
