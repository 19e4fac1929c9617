// The module that guards Raft's state: against restored copies, duplicate processes and diverging replicas. It also exports snapshots.

package daemon

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/bootwitness"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/raftrecovery"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// raftState is the module's part of the daemon's state. Both are nil in standalone mode.
type raftState struct {
	boots atomic.Pointer[bootwitness.Witness]
	node  *raftnode.Node
}

func (d *Daemon) openBootWitness() error {
	w, err := bootwitness.Open(bootwitness.Config{
		Files: raftrecovery.FilesOf(d.cfg, d.self), Store: d.store, Endpoint: d.endpoint, Logger: d.log, Stop: d.fail,
	})
	d.raftState.boots.Store(w)
	return err
}

// watchBoots starts at once and not as a service, because the first Raft message waits for it.
func (d *Daemon) watchBoots(node *raftnode.Node) {
	d.raftState.node = node
	w := d.raftState.boots.Load()
	w.Bind(node)
	d.background("boot witness", w.Run)
}

// admitNode is the admission policy of the nodes' socket.
func (d *Daemon) admitNode(p transport.Peer, family transport.Family, method string) error {
	if err := d.admission.Admit(p, family, method); err != nil || family != transport.FamilyRaft {
		return err
	}
	return d.raftState.boots.Load().Admit(d.ctx, p.Node())
}

// incumbent is the committed process of a node.
func (d *Daemon) incumbent(node fsm.NodeID) (committed fsm.IncarnationID) {
	if b := d.known.Load(); b != nil {
		m, _ := (*b).View().Member(node)
		committed = m.Incarnation
	}
	return committed
}

func (d *Daemon) heardRefusal(remote net.Addr, peer pki.Subject, err *transport.Error) {
	if w := d.raftState.boots.Load(); w != nil && err.Remote && err.Code == transport.CodeDuplicate {
		w.Refused(err)
	}
	d.noteRefusal(remote, peer, err)
}

func (d *Daemon) raftStateModule(context.Context) (Module, error) {
	node := d.raftState.node
	if node != nil {
		replicas := raftrecovery.Replicas{Self: d.self.Node, State: node.State, Control: d.endpoint}
		replicas.Serve()
		d.findings = append(d.findings, replicas.Findings)
	}
	return Module{Name: "raft_state", Routes: raftrecovery.Routes(raftrecovery.FilesOf(d.cfg, d.self), node)}, nil
}
