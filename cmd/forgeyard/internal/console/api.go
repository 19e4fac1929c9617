// The console's calls of its own daemon's API, made as the visitor.

package console

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
)

// readTimeout keeps a page quick while PostgreSQL or a node hangs.
const readTimeout = 1800 * time.Millisecond

// inProcess hands requests to the API's handler. Their context names the caller.
type inProcess struct{ api http.Handler }

func newClient(api http.Handler) *client.Client {
	c, _ := client.NewWithTransport([]string{"http://localhost"}, inProcess{api}) // fails only without an endpoint
	return c
}

func (t inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	out := &answer{header: http.Header{}, status: http.StatusOK}
	t.api.ServeHTTP(out, r.Clone(r.Context()))
	return &http.Response{StatusCode: out.status, Header: out.header, Body: io.NopCloser(out), Request: r}, nil
}

// answer collects what a route of the API writes.
type answer struct {
	header http.Header
	status int
	bytes.Buffer
}

func (a *answer) Header() http.Header    { return a.header }
func (a *answer) WriteHeader(status int) { a.status = status }
func (a *answer) Flush()                 {}

// problemOf is nil for nil.
func problemOf(err error) *access.Problem {
	var failed *client.Error
	switch {
	case err == nil:
		return nil
	case !errors.As(err, &failed):
	case failed.Problem.Code == client.CodeAnswer: // no route has the path
		err = access.ErrNotFound
	default:
		return &failed.Problem
	}
	_, p := access.Explain(err)
	return &p
}

// read returns a document; the zero one when the read failed. A failure is noted for the page, once for each cause.
func read[T any](v *visit, method func(context.Context) (T, error)) T {
	ctx, cancel := context.WithTimeout(v.request.Context(), readTimeout)
	defer cancel()
	doc, err := method(ctx)
	problem := problemOf(err)
	if problem != nil && !slices.ContainsFunc(v.problems, func(p access.Problem) bool { return p.Code == problem.Code }) {
		v.problems = append(v.problems, *problem)
	}
	return doc
}

// readWith is read for a method with one argument.
func readWith[A, T any](v *visit, method func(context.Context, A) (T, error), arg A) T {
	return read(v, func(ctx context.Context) (T, error) { return method(ctx, arg) })
}
