// This file reads a request's idempotency key, with which a repeated request returns its first result.

package access

import (
	"net/http"
	"strings"
	"unicode/utf8"
)

// IdempotencyHeader is the HTTP header that carries the idempotency key.
const IdempotencyHeader = "Idempotency-Key"

// maxIdempotencyKey is the maximum length of an idempotency key in bytes.
const maxIdempotencyKey = 128

// IdempotencyKey returns the request's key; "" if it has none. The error is an ErrBadRequest.
func IdempotencyKey(r *http.Request) (string, error) {
	key := r.Header.Get(IdempotencyHeader)
	if len(key) > maxIdempotencyKey || strings.ContainsFunc(key, func(r rune) bool { return r == utf8.RuneError || r < ' ' || r == 0x7f }) {
		return "", ErrBadRequest.Because("an idempotency key must be at most %d bytes of printable UTF-8", maxIdempotencyKey)
	}
	return key, nil
}
