// This file contains the errors of joining and of membership changes, each with its stable code.

package membership

import "github.com/forgeyard/forgeyard/cluster"

// These are the errors of this package. When a request is refused, the error includes the facts behind that decision.
var (
	// ErrToken means that the text is not a join token, or the token's store refused it.
	ErrToken = &cluster.Error{Kind: cluster.JoinRejected, Code: "FY-JOIN-001", Message: "the join token is not valid",
		Hint: "make a new one: forgeyard cluster add"}
	// ErrTooManyJoins means that the rate limit of join attempts was exceeded.
	ErrTooManyJoins = &cluster.Error{Kind: cluster.TransportFailure, Code: "FY-JOIN-002", Message: "too many join attempts",
		Hint: "wait a minute"}
	// ErrRemoved means that the id was removed and can never join again.
	ErrRemoved = &cluster.Error{Kind: cluster.JoinRejected, Code: "FY-JOIN-003", Message: "this node id was removed from the cluster",
		Hint: "issue the machine a new node identity: forgeyard pki issue node NAME"}
	// ErrAlreadyMember means that the id belongs to a member that has finished joining.
	ErrAlreadyMember = &cluster.Error{Kind: cluster.JoinRejected, Code: "FY-JOIN-004", Message: "a node with this id is already a member",
		Hint: "start it without a token; if its data is lost, remove it and issue a new identity"}
	// ErrNoSeed means that a joining node got no response from any of its seed addresses.
	ErrNoSeed = &cluster.Error{Kind: cluster.TransportFailure, Code: "FY-JOIN-005", Message: "none of the seed nodes answered",
		Hint: "check the seeds and that their UDP ports are reachable"}
	// ErrClusterExists means that a node tried to bootstrap although a seed already belongs to a cluster.
	ErrClusterExists = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-JOIN-006", Message: "a seed node already belongs to a cluster",
		Hint: "join it instead: forgeyard cluster add on a member, then start with --join-token-file"}
	// ErrNotFounded means that there is no cluster to join, because none has been bootstrapped yet.
	ErrNotFounded = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-JOIN-007", Message: "this node belongs to no cluster yet",
		Hint: "bootstrap one node first"}
	// ErrTokenStore means that the token could not be checked; joining needs PostgreSQL.
	ErrTokenStore = &cluster.Error{Kind: cluster.TransportFailure, Code: "FY-JOIN-008", Message: "the join token could not be checked",
		Hint: "joining needs PostgreSQL; it is retried automatically"}

	// ErrNoMember means that a name matches no member, or more than one.
	ErrNoMember = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-001", Message: "no such member",
		Hint: "see `forgeyard cluster members`; a name, an id or a unique prefix is accepted"}
	// ErrNotReady means that a learner may not become a voter yet.
	ErrNotReady = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-002", Message: "the learner is not ready to vote",
		Hint: "wait until `forgeyard cluster members` shows it healthy and caught up, then promote again"}
	// ErrNotMember means that a node that is not a member called a members-only method.
	ErrNotMember = &cluster.Error{Kind: cluster.JoinRejected, Code: "FY-MEMBER-003", Message: "this node is not a member of the cluster",
		Hint: "join it: forgeyard cluster add"}
	// ErrUnconfirmedPeer means that this node does not know a peer, and that no majority of the known voters has confirmed the peer's membership.
	ErrUnconfirmedPeer = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-MEMBER-004",
		Message: "an unknown node is sending Raft messages, and the known voters do not confirm that it is a member",
		Hint:    "if the peer is a member, run forgeyard cluster trust NODE-ID on this node's administration socket"}
)
