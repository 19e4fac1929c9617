// This file calls the client's typed methods within --timeout, and defines the flags that lists share.

package shell

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/client"
)

// These are the types of client method expressions, such as (*client.Client).Run. The digit in each
// name is the number of arguments after the context.
type (
	Method[T any]           = func(*client.Client, context.Context) (T, error)
	Method1[A, T any]       = func(*client.Client, context.Context, A) (T, error)
	Method2[A, B, T any]    = func(*client.Client, context.Context, A, B) (T, error)
	method3[A, B, C, T any] = func(*client.Client, context.Context, A, B, C) (T, error)
)

// Caller reaches the API of a fleet. App is one; packages that read no flags ask for no more than this.
type Caller interface {
	// Call runs a function that makes requests, within the time limit of one call.
	Call(ctx context.Context, do func(context.Context, *client.Client) error) error
	// Client returns the client itself, for transfers that may take as long as they make progress.
	Client(ctx context.Context) (*client.Client, error)
}

// Call runs a function that makes API requests, with the deadline of --timeout.
func (a *App) Call(ctx context.Context, do func(context.Context, *client.Client) error) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	return do(ctx, c)
}

// Call calls a method within --timeout.
func Call[T any](ctx context.Context, a Caller, m Method[T]) (doc T, err error) {
	err = a.Call(ctx, func(ctx context.Context, c *client.Client) error {
		doc, err = m(c, ctx)
		return err
	})
	return doc, err
}

// Call1 is like Call, for a client method that takes one argument. The call is limited by --timeout.
func Call1[A, T any](ctx context.Context, a Caller, m Method1[A, T], x A) (T, error) {
	return Call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x) })
}

// Call2 calls a method with two arguments within --timeout.
func Call2[A, B, T any](ctx context.Context, a Caller, m Method2[A, B, T], x A, y B) (T, error) {
	return Call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x, y) })
}

// Call3 calls a method with three arguments within --timeout.
func Call3[A, B, C, T any](ctx context.Context, a Caller, m method3[A, B, C, T], x A, y B, z C) (T, error) {
	return Call(ctx, a, func(c *client.Client, ctx context.Context) (T, error) { return m(c, ctx, x, y, z) })
}

// Upload calls the API method m and ignores --timeout, because an upload may last as long as it makes progress.
func Upload[T any](ctx context.Context, a *App, m Method[T]) (doc T, err error) {
	c, err := a.Client(ctx)
	if err != nil {
		return doc, err
	}
	return m(c, ctx)
}

// First returns the first of the arguments, or "" if there are none.
func First(given []string) string {
	if len(given) == 0 {
		return ""
	}
	return given[0]
}

// PageFlags are the flags of a paged list.
type PageFlags struct {
	limit int
	after string
}

func (p *PageFlags) Flags(c *cobra.Command) {
	c.Flags().IntVar(&p.limit, "limit", 20, "maximum number of rows to show, up to 500")
	c.Flags().StringVar(&p.after, "after", "", "continue after an earlier page")
}

func (p PageFlags) Page() client.Page { return Page(p.limit, p.after) }

// Page converts --limit and --after to a client.Page. The client would treat a limit of 0 as "use the
// default", so Page replaces 0 with -1 to make the daemon reject it.
func Page(limit int, after string) client.Page {
	return client.Page{Limit: cmp.Or(limit, -1), After: after}
}

// ReadTime reads the value of a flag. It returns the zero time for "".
func ReadTime(flag, text string, r typedtime.Reader) (t typedtime.Time, err error) {
	if text == "" {
		return t, nil
	}
	if t, err = r.Read(text); err != nil {
		return t, Usagef(`write it like 90m, 2d, 2026-03-01 or "2026-03-01 14:00"`, "%s: %v", flag, err)
	}
	return t, nil
}

// SinceTime validates --since and --limit. It returns the zero time if --since is absent or 0.
func SinceTime(since string, limit int) (time.Time, error) {
	if limit < 1 {
		return time.Time{}, Usagef("for example --since 2h --limit 100", "--limit must be above 0")
	}
	r := typedtime.Local()
	from, err := ReadTime("--since", since, r)
	if from.Equal(r.Now) {
		return time.Time{}, err
	}
	return from.Time, err
}

// RefusedAs reports whether err is a daemon's refusal with the code of fault.
func RefusedAs(err error, fault *access.Fault) bool {
	refusal, refused := errors.AsType[*client.Error](err)
	return refused && refusal.Problem.Code == fault.Code
}
