// Survey: whether a member of the cluster still runs at an address, asked before a recovery.

package membership

import (
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/transport"
)

// Presence is what runs at an address.
type Presence string

// The presences. Only Silent allows a recovery.
const (
	Silent        Presence = "silent" // nothing, or nothing that holds this cluster's state
	Running       Presence = "running"
	RunningQuorum Presence = "running with a quorum"
)

// Survey asks the node at addr until ctx ends. It changes nothing there, and a node that is no member may ask.
func Survey(ctx context.Context, control Control, addr string) Presence {
	var reply joinReply
	_, err := control.CallAddr(ctx, addr, transport.FamilyControl, methodJoin, joinRequest{Step: stepLook}, &reply)
	var refusal *transport.Error
	switch {
	case errors.As(err, &refusal) && refusal.Remote && refusal.Code != transport.CodeShutdown && refusal.Code != transport.CodeWrongCluster:
		return Running
	case err != nil, !reply.View.Initialised():
		return Silent
	}
	// A follower names its leader, and a leader objects that this node is not joining.
	_, err = control.CallAddr(ctx, addr, transport.FamilyControl, methodJoin, joinRequest{Step: stepListen}, &reply)
	if err == nil || cluster.KindOf(raftnode.CallError(err)) == cluster.JoinRejected {
		return RunningQuorum
	}
	return Running
}
