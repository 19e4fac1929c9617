// This file avoids a daemon that reports itself as sick (much slower than the others) while another daemon can serve.

package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// insistFor is how long the client keeps asking a sick (slow) daemon to serve requests that it would otherwise
// refuse. The client does so only if all other endpoints have failed, or if the caller chose that daemon.
const insistFor = 30 * time.Second

type alternativeKey struct{}

// withAlternative returns a context that records whether the client has another daemon to try if this request fails.
func withAlternative(ctx context.Context, exists bool) context.Context {
	return context.WithValue(ctx, alternativeKey{}, exists)
}

func hasAlternative(ctx context.Context) bool {
	exists, _ := ctx.Value(alternativeKey{}).(bool)
	return exists
}

func (e *endpoint) insist() { e.insistUntil.Store(new(time.Now().Add(insistFor))) }

// allowDecline marks a request so that a sick (slow) daemon may decline it, if the client has another endpoint to try.
func (e *endpoint) allowDecline(req *http.Request) {
	until := e.insistUntil.Load()
	insists := until != nil && time.Now().Before(*until)
	if hasAlternative(req.Context()) && !insists {
		req.Header.Set(access.AlternativeHeader, "true")
	}
}

func declined(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	return ok && failed.Problem.Code == access.ErrSick.Code
}
