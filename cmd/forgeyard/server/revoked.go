// A stream ends when its caller's certificate is revoked or expires.

package server

import (
	"context"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// recheckInterval bounds how long a stream outlives its caller's certificate.
const recheckInterval = time.Second

// whileTrusted cancels a stream's context once its certificate is refused. Other requests are short, and each is verified.
func (s *Server) whileTrusted(route access.Route, next http.Handler) http.Handler {
	if !route.Stream {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if access.CallerOf(r.Context()).Means != access.ByCertificate {
			next.ServeHTTP(w, r)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			defer cancel()
			s.awaitDistrust(ctx, r)
		}()
		defer func() { cancel(); <-watched }()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

func (s *Server) awaitDistrust(ctx context.Context, r *http.Request) {
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if _, err := s.cfg.Access.byCertificate(r, s.cfg.Now()); err != nil {
			return
		}
	}
}
