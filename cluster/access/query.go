// This file parses typed query parameters.

package access

import (
	"net/url"
	"strconv"
	"time"
)

// QueryInt returns a query parameter as a number, or fallback if it is absent. It returns an
// ErrBadRequest unless the number is between 1 and the given maximum.
func QueryInt(query url.Values, name string, fallback, most int) (int, error) {
	text := query.Get(name)
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > most {
		return 0, ErrBadRequest.Because("the parameter %s is %.64q, but must be a number from 1 to %d", name, text, most)
	}
	return n, nil
}

// QueryTime returns a parameter that must be an RFC 3339 time, or the zero time if it is absent. The error is an
// ErrBadRequest.
func QueryTime(query url.Values, name string) (time.Time, error) {
	text := query.Get(name)
	if text == "" {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, ErrBadRequest.Because("the parameter %s is %.64q, but must be a time such as 2026-01-31T12:00:00Z", name, text)
	}
	return t, nil
}
