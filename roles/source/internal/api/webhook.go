// This file receives webhooks. A webhook is only a hint that a repository has changed, and its URL identifies the repository. So the body is never parsed or
// kept, and is read only to check its signature.

package api

import (
	"errors"
	"io"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/hooksig"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	hookPath    = "/v1/repository-hooks/"
	maxHookBody = 25 << 20 // the maximum size of a webhook's body at GitHub
)

type webhook struct{ API }

// Authenticate implements access.Authenticator. An unknown repository gets the same response as a wrong signature.
func (h webhook) Authenticate(r *http.Request) (_ access.Caller, presented bool, err error) {
	proof := hooksig.Of(r.Header)
	if proof == (hooksig.Proof{}) {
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
	if err != nil {
		return access.Caller{}, true, err
	}
	valid, err := proof.Verify([]byte(secret), r.Body)
	if long := (*http.MaxBytesError)(nil); err != nil && !errors.As(err, &long) {
		err = access.ErrBadRequest.Because("the body cannot be read: %v", err)
	} else if err == nil && !valid {
		err = model.ErrSignature
	}
	return access.NewCaller(access.BySignature, repo.Forge, "", access.HookCall), true, err
}

func (h webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	access.JSON(h.hint).ServeHTTP(w, r)
}

func (h webhook) hint(_ http.ResponseWriter, r *http.Request) (int, model.Meta, error) {
	name := r.PathValue("name")
	if err := model.CheckRepositoryName(name); err != nil {
		return 0, model.Meta{}, err
	}
	tag, err := h.Store.Exec(r.Context(), `UPDATE forge.repositories SET hints = hints + 1, hinted_at = coordination.clock()
		WHERE name = $1 AND removed_at IS NULL`, name)
	if err != nil {
		return 0, model.Meta{}, err
	}
	if tag.RowsAffected() == 0 {
		return 0, model.Meta{}, model.ErrNoRepository.Because("no repository %s", name)
	}
	h.Bus.Notify(events.Sources)
	_, _ = io.Copy(io.Discard, r.Body) // Read the rest of the body, or the forge would report the webhook delivery as failed.
	return http.StatusAccepted, meta("Hint"), nil
}
