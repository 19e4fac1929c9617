// Calls of the client's typed methods within --timeout, and the flags that lists share.

package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
)

// Methods of the client, such as (*client.Client).Run, by the number of their arguments after the context.
type (
	method[T any]           = func(*client.Client, context.Context) (T, error)
	method1[A, T any]       = func(*client.Client, context.Context, A) (T, error)
	method2[A, B, T any]    = func(*client.Client, context.Context, A, B) (T, error)
	method3[A, B, C, T any] = func(*client.Client, context.Context, A, B, C) (T, error)
)

// call runs requests within --timeout.
func (a *app) call(ctx context.Context, do func(context.Context, *client.Client) error) error {
	c, err := a.client(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return do(ctx, c)
}

// call calls a method within --timeout.
func call[T any](ctx context.Context, a *app, m method[T]) (doc T, err error) {
	err = a.call(ctx, func(ctx context.Context, c *client.Client) error {
		doc, err = m(c, ctx)
		return err
	})
	return doc, err
}

// call1 calls a method with one argument within --timeout.
func call1[A, T any](ctx context.Context, a *app, m method1[A, T], x A) (T, error) {
	return call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x) })
}

// call2 calls a method with two arguments within --timeout.
func call2[A, B, T any](ctx context.Context, a *app, m method2[A, B, T], x A, y B) (T, error) {
	return call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x, y) })
}

// call3 calls a method with three arguments within --timeout.
func call3[A, B, C, T any](ctx context.Context, a *app, m method3[A, B, C, T], x A, y B, z C) (T, error) {
	return call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x, y, z) })
}

// upload calls a method without --timeout: an upload may last as long as its bytes are taken.
func upload[T any](ctx context.Context, a *app, m method[T]) (doc T, err error) {
	c, err := a.client(ctx)
	if err != nil {
		return doc, err
	}
	return m(c, ctx)
}

// first returns an optional argument.
func first(given []string) string {
	if len(given) == 0 {
		return ""
	}
	return given[0]
}

// pageFlags are the flags of a paged list.
type pageFlags struct {
	limit int
	after string
}

func (p *pageFlags) flags(c *cobra.Command) {
	c.Flags().IntVar(&p.limit, "limit", 20, "most rows to show, up to 500")
	c.Flags().StringVar(&p.after, "after", "", "continue after an earlier page")
}

func (p pageFlags) page() client.Page { return page(p.limit, p.after) }

// page is for --limit and --after. The daemon must refuse --limit 0, which the client would take for its default.
func page(limit int, after string) client.Page {
	return client.Page{Limit: cmp.Or(limit, -1), After: after}
}

// sinceTime checks --since and --limit, and returns the time that --since names; the zero time for 0.
func sinceTime(since time.Duration, limit int) (from time.Time, err error) {
	if since < 0 || limit < 1 {
		return from, usagef("for example --since 2h --limit 100", "--since and --limit must be above 0")
	}
	if since > 0 {
		from = time.Now().Add(-since)
	}
	return from, nil
}
