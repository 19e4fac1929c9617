// This file converts the reason why a guard was revoked into a short label for the trace, and into an error for the
// guard's context.

package cluster

import (
	"fmt"

	"github.com/forgeyard/forgeyard/fsm"
)

var causeNames = map[cause]string{
	causeMoved: "moved", causeRegenerated: "regenerated", causeUnconfirmed: "unconfirmed", causeFenced: "fenced",
	causeUnknown: "unknown", causeGaveUp: "gave_up", causeDied: "died", causeDeclined: "declined",
}

func (c cause) String() string {
	if n, ok := causeNames[c]; ok {
		return n
	}
	return fmt.Sprintf("cause(%d)", uint8(c))
}

// err converts the cause of a revocation into the error with which the guard's context is cancelled. It is used when no failed check or write has supplied
// an error of its own.
func (c cause) err(role fsm.Role, epoch fsm.Epoch, e event) error {
	switch c {
	case causeMoved:
		if e.grant.epoch == epoch {
			return ErrNotOwner.Because("the role %s (epoch %d) is no longer assigned to this process, and has no owner now", role, epoch)
		}
		return ErrNotOwner.Because("the grant of the role %s under epoch %d was replaced by epoch %d", role, epoch, e.grant.epoch)
	case causeRegenerated:
		return ErrFenced.Because("the role %s (epoch %d) was lost, because the cluster was recovered into generation %d", role, epoch, e.grant.generation)
	case causeUnconfirmed:
		return ErrUnconfirmed.Because("the role %s (epoch %d) was lost, because no quorum confirmed this node's cluster state in time", role, epoch)
	case causeGaveUp:
		return &Error{Kind: Fenced, Code: e.code, Message: fmt.Sprintf("%s epoch %d was given up: %s", role, epoch, e.reason)}
	case causeDied:
		return ErrTreeDied.Because("%s epoch %d: %s", role, epoch, ErrTreeDied.Message)
	case causeDeclined:
		return &Error{Kind: Fenced, Code: e.code, Message: fmt.Sprintf("%s epoch %d: %s", role, epoch, e.reason)}
	}
	return ErrFenced.Because("%s epoch %d: %s", role, epoch, c)
}
