// This file converts the state machine's rejections into errors, and converts errors to and from the fields of a
// network message.

package cluster

import (
	"errors"

	"github.com/forgeyard/forgeyard/fsm"
)

// rejectionErrors maps each of the state machine's rejection codes to an error. None of these errors
// has an unknown outcome, because a rejected proposal changes nothing.
var rejectionErrors = map[fsm.RejectCode]Error{
	fsm.RejectInvalid:       {Kind: Internal, Code: "FY-CMD-001"},
	fsm.RejectUninitialised: {Kind: MembershipConflict, Code: "FY-CMD-002", Hint: "bootstrap the cluster on one node first"},
	fsm.RejectInitialised:   {Kind: MembershipConflict, Code: "FY-CMD-003", Hint: "start without --bootstrap"},
	fsm.RejectStaleEpoch:    {Kind: Fenced, Code: ErrFenced.Code, Hint: ErrFenced.Hint},
	fsm.RejectStaleLeader:   {Kind: Fenced, Code: ErrFenced.Code, Hint: ErrFenced.Hint},
	fsm.RejectIncarnation:   {Kind: Fenced, Code: ErrFenced.Code, Hint: "another process runs under this node id; only the newest may act"},
	fsm.RejectNotOwner:      {Kind: Fenced, Code: ErrFenced.Code, Hint: ErrFenced.Hint},
	fsm.RejectHeld:          {Kind: MembershipConflict, Code: "FY-CMD-004", Hint: "wait until the holder has completed, then try again"},
	fsm.RejectConfig:        {Kind: MembershipConflict, Code: "FY-CMD-005", Hint: "read the members again, then decide"},
	fsm.RejectMember:        {Kind: MembershipConflict, Code: "FY-CMD-006", Hint: "see `forgeyard cluster members`"},
	fsm.RejectRemoved:       {Kind: JoinRejected, Code: "FY-CMD-007", Hint: "issue the machine a new node identity"},
	fsm.RejectBound:         {Kind: MembershipConflict, Code: "FY-CMD-008", Hint: "remove members that are gone"},
	fsm.RejectAbandoned:     {Kind: MembershipConflict, Code: "FY-CMD-010", Hint: "take it over and inspect what it did; it is not known whether it finished"},
	fsm.RejectUnsupported:   {Kind: IncompatibleVersion, Code: "FY-CMD-009", Hint: "upgrade every member, then run: forgeyard cluster activate"},
}

// permanentRejections lists the rejection codes for which a retry can never succeed. They are permanent
// because epochs, terms and versions only rise, and incarnations and removed ids are never reused. Other
// rejections may be temporary, such as those due to the membership, a held cluster-wide lock, or a size limit.
var permanentRejections = map[string]bool{
	rejectionErrors[fsm.RejectInvalid].Code: true, rejectionErrors[fsm.RejectInitialised].Code: true, rejectionErrors[fsm.RejectStaleEpoch].Code: true,
	rejectionErrors[fsm.RejectConfig].Code: true, rejectionErrors[fsm.RejectRemoved].Code: true,
}

// Settles reports whether err means that the state machine has permanently rejected c. If so, no attempt to commit c can succeed, not even
// one still in flight. It returns false for a refusal by the transport and for unknown error codes, even if they have the same error kind.
func Settles(err error, c fsm.Command) bool {
	if _, begins := c.(fsm.StartExclusiveOperation); begins {
		return false // This command does not depend on a particular epoch, so a later attempt may still be accepted.
	}
	var e *Error
	return errors.As(err, &e) && permanentRejections[e.Code]
}

// FromRejection converts a rejection by the state machine into a coordination error.
func FromRejection(r *fsm.Rejection) *Error {
	e, ok := rejectionErrors[r.Code]
	if !ok {
		e = Error{Kind: Internal, Code: "FY-CMD-001"}
	}
	e.Message = r.Message
	return &e
}

// WireFields returns the fields of the error that are sent to another node. The text of the underlying error is
// appended to the message.
func (e *Error) WireFields() (kind uint8, code, message, hint string, outcomeUnknown bool) {
	message = e.Message
	if e.Err != nil {
		message += ": " + e.Err.Error()
	}
	return uint8(e.Kind), e.Code, message, e.Hint, e.OutcomeUnknown
}

// FromWireFields is the inverse of [Error.WireFields]. An error kind that this binary does not know
// becomes Internal, so that it is not retried automatically.
func FromWireFields(kind uint8, code, message, hint string, outcomeUnknown bool) *Error {
	k := Kind(kind)
	if _, known := kindNames[k]; !known {
		k = Internal
	}
	return &Error{Kind: k, Code: code, Message: message, Hint: hint, OutcomeUnknown: outcomeUnknown}
}
