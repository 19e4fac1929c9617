// The adapter between a handler that returns its result and net/http.

package access

import (
	"errors"
	"net/http"
)

// HandlerFunc is a handler that returns its error instead of writing it. Once it has begun its answer, it must wrap
// an error with Abort.
type HandlerFunc func(http.ResponseWriter, *http.Request) error

func (h HandlerFunc) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := h(w, r)
	if aborted := (*abortError)(nil); errors.As(err, &aborted) {
		panic(http.ErrAbortHandler) // closes the connection, so the client cannot take a part for the whole
	}
	if err != nil {
		WriteError(w, err)
	}
}

// JSON adapts a handler that returns the status and the document of its answer.
func JSON[T any](handle func(http.ResponseWriter, *http.Request) (int, T, error)) HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		status, doc, err := handle(w, r)
		if err == nil {
			WriteJSON(w, status, doc)
		}
		return err
	}
}

// Abort marks the error of an answer that has begun and cannot be completed.
func Abort(err error) error { return &abortError{err} }

type abortError struct{ error }

func (e *abortError) Unwrap() error { return e.error }
