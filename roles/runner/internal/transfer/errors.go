// This file decides which failures of a transfer are retried.

package transfer

import (
	"context"
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

var errStalled = errors.New("the daemon does not answer")

// TemporaryError is a transient failure that lasted until the time for retries ran out. It is not the job's fault.
type TemporaryError struct{ Err error }

func (e *TemporaryError) Error() string { return e.Err.Error() }
func (e *TemporaryError) Unwrap() error { return e.Err }

// IsTemporary reports whether err wraps a TemporaryError.
func IsTemporary(err error) bool {
	_, ok := errors.AsType[*TemporaryError](err)
	return ok
}

// finalError is a local failure that a retry cannot fix.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

// IsFinal reports whether a retry would fail in the same way.
func IsFinal(err error) bool {
	if _, ok := errors.AsType[*finalError](err); ok {
		return true
	}
	refused, ok := errors.AsType[*wire.Refused](err)
	return ok && !refused.Retry
}

// causeOr returns why ctx has ended, or err if it has not.
func causeOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// connectionBroke reports whether a try has failed through no fault of the daemon.
func connectionBroke(err error) bool {
	_, refused := errors.AsType[*wire.Refused](err)
	return !refused && !errors.Is(err, errStalled) && !errors.Is(err, io.EOF)
}
