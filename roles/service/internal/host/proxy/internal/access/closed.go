// This file refuses the requests whose writes an undo or a restore would discard.

package access

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Closure holds which requests one environment refuses. Unlike a maintenance it exempts no address, and it does not
// apply to the paths that the environment routes to others.
type Closure struct {
	gate  *Gate
	state atomic.Pointer[closureState]
}

type closureState struct {
	closed routes.Closed
	ended  context.Context // done once the next state has begun
	end    context.CancelFunc
}

// NewClosure returns a Closure that refuses nothing yet. It shows the gate's maintenance page, if that has one.
func NewClosure(gate *Gate) *Closure {
	c := &Closure{gate: gate}
	c.Set(routes.Open)
	return c
}

// Set changes which requests are refused, and ends those in progress that may write. Only one goroutine may call it.
func (c *Closure) Set(closed routes.Closed) {
	old := c.state.Load()
	if old != nil && old.closed == closed {
		return
	}
	next := &closureState{closed: closed}
	next.ended, next.end = context.WithCancel(context.Background())
	c.state.Store(next)
	if old != nil {
		old.end()
	}
}

// Handler returns middleware that applies the closure.
func (c *Closure) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		x, now := exchange.Of(w), c.state.Load()
		switch writes := mayWrite(req); {
		case now.closed == routes.ClosedToAll, now.closed == routes.ClosedToWrites && writes:
			c.refuse(x)
		case writes:
			ctx, cancel := context.WithCancel(req.Context())
			defer cancel()
			defer context.AfterFunc(now.ended, cancel)()
			next.ServeHTTP(w, req.WithContext(ctx))
			if now.ended.Err() != nil && !x.IsAnswered() {
				c.refuse(x)
			}
		default:
			next.ServeHTTP(w, req)
		}
	})
}

// mayWrite counts an upgrade as a write, because the proxy cannot tell what a WebSocket's messages do.
func mayWrite(req *http.Request) bool {
	switch req.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions:
		return req.Header["Upgrade"] != nil
	}
	return true
}

func (c *Closure) refuse(x *exchange.Exchange) {
	m := wire.Maintenance{RetryAfter: routes.ClosedRetryAfter}
	if own := c.gate.rules().Maintenance; own != nil {
		m = *own
	}
	showMaintenance(x, m)
}
