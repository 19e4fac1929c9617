// Package envops changes environments through the API, and waits until their hosts have confirmed each change.
// It holds the one policy for retries and waiting, which the commands of services, the installer and the recipes share.
//
// This file repeats requests through an outage of the daemons, and polls for results.
package envops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// callTimeout is the default time limit of one request.
const callTimeout = 10 * time.Second

// Note prints a line of progress.
type Note func(format string, args ...any)

// Poll calls look until it reports done or fails, and continues through an outage of up to PollPatience.
// The status that look returns is printed whenever it changes. note may be nil if look returns none.
func (p *Pace) Poll(ctx context.Context, note Note, look func() (done bool, status string, err error)) error {
	for shown := ""; ; {
		var done bool
		var status string
		ok, err := p.Look(ctx, func() (err error) { done, status, err = look(); return err })
		switch {
		case err != nil || ok && done:
			return err
		case ok && status != "" && status != shown:
			note("%s", status)
			shown = status
		}
		if err := backoff.Sleep(ctx, p.Next); err != nil {
			return err
		}
	}
}

// Follow is like Poll for a caller that has a first answer already. It pauses and calls refresh until finished returns true.
func (p *Pace) Follow(ctx context.Context, finished func() bool, refresh func() error) error {
	for !finished() {
		if err := backoff.Sleep(ctx, p.Next); err != nil {
			return err
		}
		if _, err := p.Look(ctx, refresh); err != nil {
			return err
		}
	}
	return nil
}

// Repeat is like Poll, but pauses only during an outage. It is for calls that wait by themselves.
func Repeat(ctx context.Context, call func() (done bool, err error)) error {
	for pace, done := NewPace(), false; ; {
		ok, err := pace.Look(ctx, func() (err error) { done, err = call(); return err })
		if err == nil && !ok {
			err = backoff.Sleep(ctx, pollInterval)
		}
		if err != nil || ok && done {
			return err
		}
	}
}

// Retry repeats an idempotent step through an outage of up to PollPatience.
func Retry(ctx context.Context, step func() error) error {
	return Repeat(ctx, func() (bool, error) { return true, step() })
}

// Ask is like Retry for one idempotent request. It gives each attempt ten seconds.
func Ask[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	return AskWithin(ctx, callTimeout, request)
}

// AskWithin is like Ask, with another time limit for each attempt.
func AskWithin[T any](ctx context.Context, limit time.Duration, request func(context.Context) (T, error)) (answer T, err error) {
	err = Retry(ctx, func() (err error) {
		answer, err = attempt(ctx, limit, request)
		return err
	})
	return answer, err
}

func attempt[T any](ctx context.Context, limit time.Duration, request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return request(ctx)
}

// Await reads a document until judge reports that it is done, or fails. It returns the last document that was read.
func Await[T any](
	ctx context.Context, note Note, read func(context.Context) (T, error), judge func(T) (done bool, status string, err error),
) (last T, err error) {
	err = NewQuickPace().Poll(ctx, note, func() (bool, string, error) {
		now, err := attempt(ctx, callTimeout, read)
		if err != nil {
			return false, "", err
		}
		last = now
		return judge(now)
	})
	return last, err
}

// Until calls try until it succeeds or reports a final error, or until limit has passed. It returns the last error.
// It is for waits in which any error may pass, such as that for a machine or a unit.
func Until(ctx context.Context, limit, every time.Duration, try func() (final bool, err error)) error {
	for deadline := time.Now().Add(limit); ; {
		if final, err := try(); err == nil || final || time.Now().After(deadline) {
			return err
		}
		if err := backoff.Sleep(ctx, every); err != nil {
			return err
		}
	}
}

// WhileBusy repeats a request for as long as another change of its environment is in progress. A limit of 0 means none.
func WhileBusy[T any](ctx context.Context, note Note, limit time.Duration, request func() (T, error)) (T, error) {
	began, shown := time.Now(), ""
	for pause := (backoff.Pause{First: 250 * time.Millisecond, Limit: 3 * time.Second}); ; {
		answer, err := request()
		refusal, refused := errors.AsType[*client.Error](err)
		if !refused || refusal.Problem.Code != service.ErrBusy.Code || limit > 0 && time.Since(began) > limit {
			return answer, err
		}
		if reason := refusal.Problem.Message; reason != shown {
			note("waiting: %s", reason)
			shown = reason
		}
		if err := pause.Sleep(ctx); err != nil {
			return answer, err
		}
	}
}

// Explain returns err's message. For an API error it appends the daemon's hint, which err.Error leaves out.
func Explain(err error) string {
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Hint != "" {
		return fmt.Sprintf("%s (%s)", refusal.Problem.Message, refusal.Problem.Hint)
	}
	return err.Error()
}
