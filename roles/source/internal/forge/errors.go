// This file classifies the errors of calls to a forge.

package forge

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

// Refusal is an error response from a forge.
type Refusal struct {
	Status int
	Err    error
}

func (r *Refusal) Error() string { return fmt.Sprintf("the forge answers %d: %.300v", r.Status, r.Err) }
func (r *Refusal) Unwrap() error { return r.Err }

// refusal wraps an API client's error with the HTTP status of the response.
func refusal(answer *http.Response, err error) error {
	if err == nil || answer == nil || answer.StatusCode < http.StatusMultipleChoices {
		return err
	}
	return &Refusal{Status: answer.StatusCode, Err: err}
}

func statusOf(err error) int {
	if r := (*Refusal)(nil); errors.As(err, &r) {
		return r.Status
	}
	return 0
}

// NotFound reports whether the forge has answered that there is no such thing.
func NotFound(err error) bool { return statusOf(err) == http.StatusNotFound }

// Permanent reports whether err shows that repeating the request can never succeed.
func Permanent(err error) bool {
	return statusOf(err) == http.StatusUnprocessableEntity || statusOf(err) == http.StatusBadRequest
}

// OutcomeUnknown reports whether a failed request may still take effect.
func OutcomeUnknown(err error) bool {
	var limited *RateLimited
	var network *net.OpError
	if errors.As(err, &limited) || errors.As(err, &network) && network.Op == "dial" {
		return false
	}
	return statusOf(err) == 0 || statusOf(err) >= http.StatusInternalServerError
}

// RateLimited is the error for a forge that temporarily accepts no requests.
type RateLimited struct{ For time.Duration }

func (r *RateLimited) Error() string {
	return fmt.Sprintf("the forge's rate limit lasts for another %s", r.For.Round(time.Second))
}
