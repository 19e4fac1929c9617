// The two QUIC sockets: one for nodes, one for agents, so that a flood of one cannot starve the other.

package daemon

import (
	"context"
	"fmt"
	"net"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// listen opens an endpoint that accepts one kind of peer, and at most so many connections.
func (d *Daemon) listen(conn net.PacketConn, accept pki.Kind, most int, admit func(
	transport.Peer, transport.Family, string,
) error) (*transport.Endpoint, error) {
	return transport.Listen(transport.Config{
		Conn: conn, Identity: d.out.Identity, Accept: accept, AcceptHosts: accept == pki.KindAgent,
		Hello: d.hello, Admit: admit, Rejected: d.heardRefusal, Incumbent: d.incumbent,
		Limits: transport.Limits{Connections: most}, Logger: d.log, Now: d.out.Now,
		Echo: accept == pki.KindNode && d.cfg.Cluster.EarlyElection,
	})
}

// hello is what this process says of itself on every new connection.
func (d *Daemon) hello() transport.Hello {
	h := transport.Hello{
		Cluster: d.self.Cluster, ID: d.self.Node.String(), Incarnation: d.self.Incarnation,
		ProtocolMin: protocol.Min, ProtocolMax: protocol.Max, Endpoint: d.cfg.Cluster.Advertise,
	}
	if b := d.known.Load(); b != nil {
		h.Generation = (*b).View().FoundedGeneration() // a follower that missed a raised generation must still catch up
	}
	return h
}

// serveAgents opens the agents' socket. Agents demand a node's certificate of
// their cluster, so a standalone daemon without one takes submissions only.
func (d *Daemon) serveAgents(context.Context) (err error) {
	if d.out.Identity == nil {
		d.log.Warn("no node certificate: agents cannot connect", "hint", fmt.Sprintf(
			"run `forgeyard pki init --cluster-id %s` and `forgeyard pki issue node NAME --id %s --out %s`, then restart",
			d.self.Cluster, d.self.Node, d.cfg.IdentityDir()))
		return nil
	}
	anyAgent := func(transport.Peer, transport.Family, string) error { return nil } // kind and family were checked
	if d.agents, err = d.listen(d.out.Agents, pki.KindAgent, d.cfg.Cluster.Limits.Agents, anyAgent); err != nil {
		return err
	}
	for _, m := range d.modules {
		if m.ServeAgents != nil {
			m.ServeAgents(d.agents)
		}
	}
	d.onStop("the agents' endpoint", func(context.Context) error { return d.agents.Close() })
	return nil
}

// admitNode is the admission policy of the nodes' socket.
func (d *Daemon) admitNode(p transport.Peer, family transport.Family, method string) error {
	if err := d.admission.Admit(p, family, method); err != nil || family != transport.FamilyRaft {
		return err
	}
	return d.boots.Load().Admit(d.ctx, p.Node())
}

// incumbent is the committed process of a node.
func (d *Daemon) incumbent(node fsm.NodeID) (committed fsm.IncarnationID) {
	if b := d.known.Load(); b != nil {
		m, _ := (*b).View().Member(node)
		committed = m.Incarnation
	}
	return committed
}

// heardRefusal is how a node learns that it is a duplicate or was removed.
func (d *Daemon) heardRefusal(_ net.Addr, peer pki.Subject, err *transport.Error) {
	if w := d.boots.Load(); w != nil && err.Remote && err.Code == transport.CodeDuplicate {
		w.Refused(err)
	}
	if !err.Remote && err.Code == transport.CodeRevoked && peer.Kind == pki.KindHost {
		d.revokedHosts.refused(peer.ID)
	}
	if b := d.known.Load(); b != nil {
		d.removal.Refused(*b, peer, err)
	}
}
