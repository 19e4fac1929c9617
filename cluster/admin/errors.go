// This file contains the errors of administrative commands, each with its stable code.

package admin

import "github.com/forgeyard/forgeyard/cluster"

// The errors of this package. A refusal by a safety check is membership.ErrUnsafe.
var (
	ErrConflict = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-010", Message: "the cluster was changed concurrently by another command",
		Hint: "look at the fleet again, then repeat the command if it is still what you want"}
	ErrTarget = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-011", Message: "the node cannot take over leadership",
		Hint: "choose an active, reachable voter, or omit the target: forgeyard cluster members"}
	ErrTransfer = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-012", Message: "leadership was not transferred",
		Hint: "the leader keeps its roles; check the target with forgeyard cluster members and try again"}
	ErrState = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-013", Message: "the member's current state does not allow this command",
		Hint: "see its state: forgeyard cluster members"}
	ErrUnfinished = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-014", Message: "the change has begun and is not finished",
		Hint: "the leader continues the change; repeat the command to wait for it", OutcomeUnknown: true}
	ErrUnconfirmed = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-015", Message: "the removal was not confirmed",
		Hint: "repeat the member's name with --confirm"}
	ErrRotation = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-CERT-013",
		Message: "the fleet is not ready for this step of the certificate authority's rotation"}
)
