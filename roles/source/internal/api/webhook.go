// Webhooks. One is only a hint that a repository has changed, and its URL names the repository. So the body is never
// parsed or kept: it only passes through the check of its signature.

package api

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

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	hookPath    = "/v1/repository-hooks/"
	maxHookBody = 25 << 20 // GitHub's limit
)

type webhook struct{ API }

// Authenticate implements access.Authenticator. An unknown repository is answered as a wrong signature is.
func (h webhook) Authenticate(r *http.Request) (_ access.Caller, presented bool, err error) {
	token := r.Header.Get("X-Gitlab-Token")
	signature := cmp.Or(strings.TrimPrefix(r.Header.Get("X-Hub-Signature-256"), "sha256="), r.Header.Get("X-Gitea-Signature"), r.Header.Get("X-Forgejo-Signature"))
	if token == "" && signature == "" {
		return access.Caller{}, false, nil
	}
	repo, err := h.repository(r.Context(), r.PathValue("name"))
	if fault := (*access.Fault)(nil); errors.As(err, &fault) || err == nil && h.Forges[repo.Forge] == nil {
		err = model.ErrSignature
	}
	if err != nil {
		return access.Caller{}, true, err
	}
	secret, err := h.Forges[repo.Forge].HookSecret()
	switch {
	case err != nil:
	case secret == "":
		err = model.ErrSignature
	case signature != "":
		err = checkSignature(r.Body, secret, signature)
	case !hmac.Equal([]byte(token), []byte(secret)):
		err = model.ErrSignature
	}
	return access.NewCaller(access.BySignature, repo.Forge, "", access.HookCall), true, err
}

// checkSignature takes a signature of the body, as GitHub makes it, or of a form's decoded payload, as Gitea does.
func checkSignature(body io.Reader, secret, signature string) error {
	ofBody, ofPayload := hmac.New(sha256.New, []byte(secret)), hmac.New(sha256.New, []byte(secret))
	r := bufio.NewReader(io.TeeReader(body, ofBody))
	const field = "payload="
	var err error
	if start, _ := r.Peek(len(field)); bytes.Equal(start, []byte(field)) {
		_, _ = r.Discard(len(field)) // they are in the buffer
		err = copyUnescaped(ofPayload, r)
	} else {
		_, err = io.Copy(io.Discard, r)
		ofPayload = ofBody // or the signature of nothing would fit every body
	}
	if long := (*http.MaxBytesError)(nil); err != nil && !errors.As(err, &long) {
		err = access.ErrBadRequest.Because("the body cannot be read: %v", err)
	}
	given, _ := hex.DecodeString(signature) // what is no hex matches nothing
	if err == nil && !hmac.Equal(given, ofBody.Sum(nil)) && !hmac.Equal(given, ofPayload.Sum(nil)) {
		return model.ErrSignature
	}
	return err
}

// copyUnescaped decodes the value of a form's field to its end.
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
			digits, _ := r.Peek(2) // too few do not decode
			if n, _ := hex.Decode(value[:], digits); n == 1 {
				c = value[0]
				_, _ = r.Discard(2)
			}
		}
		_ = w.WriteByte(c) // a hash does not fail
	}
}

func (h webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	access.JSON(h.hint).ServeHTTP(w, r)
}

func (h webhook) hint(_ http.ResponseWriter, r *http.Request) (int, model.Meta, error) {
	name := r.PathValue("name")
	if err := model.CheckRepositoryName(name); err != nil {
		return 0, model.Meta{}, err
	}
	tag, err := h.Store.Exec(r.Context(), `UPDATE forge.repositories SET hints = hints + 1, hinted_at = coordination.clock() WHERE name = $1 AND removed_at IS NULL`, name)
	if err != nil || tag.RowsAffected() == 0 {
		return 0, model.Meta{}, cmp.Or[error](err, model.ErrNoRepository.Because("no repository %s", name))
	}
	h.Bus.Notify(events.Sources)
	_, _ = io.Copy(io.Discard, r.Body) // a sender whose body is left unread reports a failure
	return http.StatusAccepted, meta("Hint"), nil
}
