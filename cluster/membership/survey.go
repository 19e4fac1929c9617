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

// These are the states in which a surveyed member can be found. Only Silent allows a recovery of the cluster.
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
	// Send a join request to find out whether the node has a quorum. If it does, it either redirects to
	// its leader or, if it is the leader, replies with JoinRejected.
	_, err = control.CallAddr(ctx, addr, transport.FamilyControl, methodJoin, joinRequest{Step: stepListen}, &reply)
	if err == nil || cluster.KindOf(raftnode.CallError(err)) == cluster.JoinRejected {
		return RunningQuorum
	}
	return Running
}
