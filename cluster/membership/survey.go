// This file checks, before a recovery, whether a member of the cluster still runs at an address.

package membership

import (
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/transport"
)

// Presence is the state of the node at an address, as Survey finds it.
type Presence string

// The values of Presence. Only Silent allows a recovery.
const (
	Silent        Presence = "silent" // nothing answers, or whatever answers does not hold this cluster's state
	Running       Presence = "running"
	RunningQuorum Presence = "running with a quorum"
)

// Survey probes the node at addr, and gives up when ctx is done. It changes nothing on that node, and the caller need not be a member.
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
	// Either reply shows a quorum: a follower redirects to its leader, and a leader rejects this node as not joining.
	_, err = control.CallAddr(ctx, addr, transport.FamilyControl, methodJoin, joinRequest{Step: stepListen}, &reply)
	if err == nil || cluster.KindOf(raftnode.CallError(err)) == cluster.JoinRejected {
		return RunningQuorum
	}
	return Running
}
