// This file contains the adapter between a handler that returns its result and net/http.

package access

import (
	"errors"
	"net/http"
)

// HandlerFunc is a handler that returns its error instead of writing it. Once it has started to write the response, it
// must wrap an error with Abort.
type HandlerFunc func(http.ResponseWriter, *http.Request) error

func (h HandlerFunc) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := h(w, r)
	if aborted := (*abortError)(nil); errors.As(err, &aborted) {
		panic(http.ErrAbortHandler) // Close the connection, so that a truncated response does not look complete.
	}
	if err != nil {
		WriteError(w, err)
	}
}

// JSON turns a function that returns an HTTP status and a value into a handler that writes the value as JSON.
func JSON[T any](handle func(http.ResponseWriter, *http.Request) (int, T, error)) HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		status, doc, err := handle(w, r)
		if err == nil {
			WriteJSON(w, status, doc)
		}
		return err
	}
}

// Abort marks an error that occurred after the response had started, so that the connection is closed.
func Abort(err error) error { return &abortError{err} }

type abortError struct{ error }

func (e *abortError) Unwrap() error { return e.error }
