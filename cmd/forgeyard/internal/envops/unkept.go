// This file gets a user's consent before a rollout deletes changed files in an image's VOLUME.

package envops

import (
	"context"
	"errors"
	"slices"

	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// LossConfirmer is a user who can agree to the loss of files.
type LossConfirmer interface {
	// ConfirmLoss returns an error unless the described files may be deleted. Where nobody can be asked, it refuses
	// if strict is true, and otherwise only warns.
	ConfirmLoss(ctx context.Context, loss string, strict bool) error
}

// HasChangedUnkept reports whether a host has seen changes of the files that UnkeptLoss describes.
func HasChangedUnkept(e service.Environment) bool {
	return slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.UnkeptChanged })
}

// RequestWithConsent sends a request. If the daemon refuses it for the sake of such files, and the user agrees to lose
// them, it sends the request again.
func RequestWithConsent(
	ctx context.Context, user LossConfirmer, in service.RolloutRequest,
	send func(service.RolloutRequest) (service.Rollout, error),
) (service.Rollout, error) {
	r, err := send(in)
	refusal, refused := errors.AsType[*client.Error](err)
	if !refused || refusal.Problem.Code != service.ErrUnkept.Code {
		return r, err
	}
	if err := user.ConfirmLoss(ctx, refusal.Problem.Message, true); err != nil {
		return r, err
	}
	in.DiscardUnkept = true
	return send(in)
}
