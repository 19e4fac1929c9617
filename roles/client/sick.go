// This file avoids the sick daemon while another one can serve.

package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// insistFor is how long an endpoint may not decline requests after the others have failed, or after the caller has chosen it.
const insistFor = 30 * time.Second

type alternativeKey struct{}

// withAlternative records whether another endpoint will be tried if this try fails.
func withAlternative(ctx context.Context, exists bool) context.Context {
	return context.WithValue(ctx, alternativeKey{}, exists)
}

func hasAlternative(ctx context.Context) bool {
	exists, _ := ctx.Value(alternativeKey{}).(bool)
	return exists
}

func (e *endpoint) insist() { e.insistUntil.Store(new(time.Now().Add(insistFor))) }

// allowDecline lets a sick daemon decline the request, if the client has an alternative.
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
