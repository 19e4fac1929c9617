// This file builds the commands that assign a role and take it away, and defines the codes for why a role was taken away.

package placement

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// These codes say why the leader took a role from its owner. They are committed with the command, and `forgeyard cluster roles` shows them.
const (
	CodeOwnerSilent = "FY-ROLE-022" // no ping from the owner within cluster.OwnerSilence
	CodeInactive    = "FY-ROLE-023" // the role did not become Active within cluster.InactiveBound
	CodeNoPostgres  = "FY-ROLE-024" // the role's owner has been without PostgreSQL for PostgresGrace
	CodeUnplaceable = "FY-ROLE-025" // no node can run the role after a change of leader
	CodeMaintenance = "FY-ROLE-026" // the cluster is in FullMaintenance
	CodeUnfit       = "FY-ROLE-028" // the role's owner reports that it cannot run roles
	codeImpaired    = "FY-ROLE-029" // the owner is much slower than the others or cannot write to its disk, and another node is healthy
)

func (p *planner) assign(g fsm.RoleGrant, to fsm.Member) fsm.Command {
	return fsm.AssignRole{
		Leader: p.View.LeaderEpoch, Role: g.Role, ExpectedEpoch: g.Epoch,
		Owner: to.Node, Incarnation: to.Incarnation,
	}
}

func (p *planner) vacate(g fsm.RoleGrant, code, reason string, args ...any) fsm.Command {
	for i, a := range args {
		if d, ok := a.(time.Duration); ok {
			args[i] = d.Round(10 * time.Millisecond)
		}
	}
	return fsm.ReleaseRole{
		Leader: p.View.LeaderEpoch, Role: g.Role, ExpectedEpoch: g.Epoch,
		Node: g.Owner, Incarnation: g.Incarnation,
		Code: code, Reason: fsm.Clip(fmt.Sprintf(reason, args...), fsm.MaxReason),
	}
}
