// This file defines the errors with which the recovery commands refuse to run.

package raftrecovery

import "github.com/forgeyard/forgeyard/cluster"

var (
	errAlive = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-001", Message: "members of this cluster still run; nothing was changed",
		Hint: "if they can form a quorum, start this node and recover nothing; otherwise stop every daemon first",
	}
	errUnconfirmed = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-002", Message: "the confirmation does not match; nothing was changed",
		Hint: "check that --config names the node that you mean; --dry-run shows what to confirm",
	}
	errSnapshot = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-003", Message: "the Raft export cannot be used; nothing was changed",
		Hint: "use another copy, or none: forgeyard cluster recover quorum --from-database",
	}
	errNoState = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-004", Message: "this node holds no usable Raft state",
		Hint: "use a node that survived, forgeyard cluster snapshot import, or forgeyard cluster recover quorum --from-database",
	}
	errStandalone = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-005", Message: "a standalone daemon has no Raft state",
		Hint: "if it refuses its database: forgeyard cluster recover database",
	}
	errDirectory = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-006", Message: "the data directory cannot be changed now",
		Hint: "stop this node's daemon, and run the command as the user that owns the data directory",
	}
	errFounder = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-007", Message: "this node cannot create the recovered cluster",
		Hint: "run forgeyard node reset, and give the node a new certificate: forgeyard pki issue node NAME",
	}
)
