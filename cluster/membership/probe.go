// This file probes which members answer right now.

package membership

import (
	"context"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Probe contacts all members concurrently. It returns those that answer within a second and can store a Raft vote on disk. A restarted member counts
// only once its new incarnation is committed, which shows that it has rejoined. The parameter "control" may be nil if this node is the only member.
func Probe(ctx context.Context, control Control, v fsm.View, self fsm.NodeID) Reachable {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	answered := make([]bool, len(v.Members))
	var calls tasks.Children
	for i, m := range v.Members {
		if m.Node == self {
			answered[i] = true
			continue
		}
		calls.Go(func() {
			var reply hereReply
			err := control.Call(ctx, m.Node, transport.FamilyControl, methodHere, nil, &reply)
			if err != nil && ctx.Err() == nil { // Try once more, because the first call may have used a connection to the member's previous process.
				err = control.Call(ctx, m.Node, transport.FamilyControl, methodHere, nil, &reply)
			}
			answered[i] = err == nil && reply.Incarnation == m.Incarnation && reply.DiskFault == ""
		})
	}
	calls.Wait()
	up := Reachable{}
	for i, m := range v.Members {
		up[m.Node] = answered[i]
	}
	return up
}
