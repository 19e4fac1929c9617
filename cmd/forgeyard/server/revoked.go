// This file closes a stream when its caller's certificate, token or session is revoked or expires.

package server

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// recheckInterval limits how long a stream stays open after its caller's credential becomes invalid.
const recheckInterval = time.Second

// whileTrusted is middleware that cancels a streaming request once the caller's credential is no
// longer valid. Other requests are short, so verifying them at the start is enough.
func (s *Server) whileTrusted(route access.Route, web bool, next http.Handler) http.Handler {
	if !route.Stream {
		return next
	}
	revocable := []access.Means{access.ByCertificate, access.ByToken, access.ByServiceToken, access.ByLogin, access.BySession}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(revocable, access.CallerOf(r.Context()).Means) {
			next.ServeHTTP(w, r)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		var watch tasks.Children
		watch.Go(func() {
			defer cancel()
			s.awaitDistrust(ctx, r, route, web)
		})
		defer func() { cancel(); watch.Wait() }()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

func (s *Server) awaitDistrust(ctx context.Context, r *http.Request, route access.Route, web bool) {
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if _, err := s.callerOf(r, route, web); err != nil {
			return
		}
	}
}
