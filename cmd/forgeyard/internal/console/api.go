// This file calls the daemon's own API on behalf of the console's signed-in user.

package console

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
)

// readTimeout keeps a page quick while PostgreSQL or a node hangs.
const readTimeout = 1800 * time.Millisecond

// problemOf converts an error to a Problem. It returns nil for a nil error.
func problemOf(err error) *access.Problem {
	var failed *client.Error
	switch {
	case err == nil:
		return nil
	case !errors.As(err, &failed):
	case failed.Problem.Code == client.CodeAnswer: // The API has no route for this path.
		err = access.ErrNotFound
	default:
		return &failed.Problem
	}
	_, p := access.Explain(err)
	return &p
}

// statusOf returns the HTTP status for err, which may come from an API response or from the console itself.
func statusOf(err error) int {
	if failed := (*client.Error)(nil); errors.As(err, &failed) && failed.Status != 0 {
		return failed.Status
	}
	status, _ := access.Explain(err)
	return status
}

// isMissing reports whether err says that something does not exist.
func isMissing(err error) bool { return err != nil && statusOf(err) == http.StatusNotFound }

// note records an error to show on the page. Each cause is recorded only once.
func (v *visit) note(err error) {
	problem := problemOf(err)
	if problem != nil && !slices.ContainsFunc(v.problems, func(p access.Problem) bool { return p.Code == problem.Code }) {
		v.problems = append(v.problems, *problem)
	}
}

// read calls the API and returns the document. On failure, it records the error for the page and returns the zero
// value.
func read[T any](v *visit, method func(context.Context) (T, error)) T {
	ctx, cancel := context.WithTimeout(v.request.Context(), readTimeout)
	defer cancel()
	doc, err := method(ctx)
	v.note(err)
	return doc
}

// readAllowed is like read, for an optional part of a page. It records no error if the user may not see that part, or this daemon does not support it.
func readAllowed[T any](v *visit, method func(context.Context) (T, error)) T {
	return read(v, func(ctx context.Context) (T, error) {
		doc, err := method(ctx)
		if err != nil && slices.Contains([]int{http.StatusForbidden, http.StatusNotFound}, statusOf(err)) {
			err = nil
		}
		return doc, err
	})
}

// with returns a function that calls a one-argument method with the given argument.
func with[A, T any](method func(context.Context, A) (T, error), arg A) func(context.Context) (T, error) {
	return func(ctx context.Context) (T, error) { return method(ctx, arg) }
}

// readWith is like read, for an API method that takes one argument.
func readWith[A, T any](v *visit, method func(context.Context, A) (T, error), arg A) T {
	return read(v, with(method, arg))
}
