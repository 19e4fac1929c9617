// Package hooksig checks that the sender of a webhook knows its secret, in the ways of GitHub, Gitea, Forgejo and GitLab.
package hooksig

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"strings"
)

// Proof is the signature or token with which a webhook request authenticates. It is zero if the request has neither.
type Proof struct {
	Signature string // the hexadecimal HMAC-SHA256
	Token     string // the shared secret itself; ignored if Signature is set
}

// Of reads the signature or token from the headers of a webhook request. If the webhook has no secret,
// Gitea sends the header with an empty signature.
func Of(h http.Header) Proof {
	return Proof{
		Signature: cmp.Or(strings.TrimPrefix(strings.ToLower(h.Get("X-Hub-Signature-256")), "sha256="),
			h.Get("X-Gitea-Signature"), h.Get("X-Forgejo-Signature")),
		Token: h.Get("X-Gitlab-Token"),
	}
}

// Verify reports whether p authenticates a webhook. A signature may cover the body (GitHub) or a form's
// decoded payload (Gitea). Without a signature, Verify compares p.Token with the secret and does not
// read the body. It returns an error only if reading fails. If the secret is empty, no proof is valid.
func (p Proof) Verify(secret []byte, body io.Reader) (valid bool, err error) {
	if len(secret) == 0 || p.Signature == "" {
		return len(secret) > 0 && hmac.Equal([]byte(p.Token), secret), nil
	}
	ofBody, ofPayload := hmac.New(sha256.New, secret), hmac.New(sha256.New, secret)
	r := bufio.NewReader(io.TeeReader(body, ofBody))
	const field = "payload="
	if start, _ := r.Peek(len(field)); bytes.Equal(start, []byte(field)) {
		_, _ = r.Discard(len(field)) // Discard cannot fail, because the bytes are already buffered.
		err = copyUnescaped(ofPayload, r)
	} else {
		_, err = io.Copy(io.Discard, r)
		// The body has no form payload, so use the body's hash for both comparisons. If ofPayload stayed
		// empty, the signature of an empty payload would be accepted for any body.
		ofPayload = ofBody
	}
	given, notHex := hex.DecodeString(p.Signature)
	return err == nil && notHex == nil && (hmac.Equal(given, ofBody.Sum(nil)) || hmac.Equal(given, ofPayload.Sum(nil))), err
}

// copyUnescaped reads a URL-encoded form value from r until EOF, and writes the decoded bytes to the writer.
func copyUnescaped(to io.Writer, r *bufio.Reader) error {
	w := bufio.NewWriter(to)
	for {
		c, err := r.ReadByte()
		switch {
		case errors.Is(err, io.EOF):
			return w.Flush()
		case err != nil:
			return err
		case c == '+':
			c = ' '
		case c == '%':
			var value [1]byte
			digits, _ := r.Peek(2) // The error is ignored, because a short read fails to decode below.
			if n, _ := hex.Decode(value[:], digits); n == 1 {
				c = value[0]
				_, _ = r.Discard(2)
			}
		}
		_ = w.WriteByte(c) // Writing to a hash never fails.
	}
}
