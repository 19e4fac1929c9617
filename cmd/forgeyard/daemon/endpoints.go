// This file opens the two QUIC sockets. Nodes and agents have one each, so that heavy traffic on one cannot starve the
// other.

package daemon

import (
	"context"
	"fmt"
	"net"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/nodeadmin"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/echo"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// endpoints opens the daemon's two transport endpoints, one for nodes and one for agents and hosts. It
// handles their handshakes, and records the removals and revocations that refused handshakes reveal.
type endpoints struct {
	*process
	later        laterConsensus
	removal      nodeadmin.Removal
	revokedHosts revokedHosts
}

func newEndpoints(p *process) *endpoints {
	return &endpoints{process: p, removal: nodeadmin.Removal{End: p.life.fail}}
}

// listen opens an endpoint that accepts one kind of peer, with a limit on the number of connections.
func (e *endpoints) listen(conn net.PacketConn, accept pki.Kind, most int, admit func(
	transport.Peer, transport.Family, string,
) error) (*transport.Endpoint, error) {
	return transport.Listen(transport.Config{
		Conn: conn, Identity: e.out.Identity, Accept: accept, AcceptHosts: accept == pki.KindAgent,
		Hello: e.hello, Admit: admit, Rejected: e.onRefusal, Incumbent: e.incumbent,
		Limits: transport.Limits{Connections: most}, Logger: e.log, Now: e.out.Now,
		Echo: accept == pki.KindNode && e.cfg.Cluster.EarlyElection,
	})
}

// hello returns the description that this process sends on every new connection.
func (e *endpoints) hello() transport.Hello {
	h := transport.Hello{
		Cluster: e.self.Cluster, ID: e.self.Node.String(), Incarnation: e.self.Incarnation,
		ProtocolMin: protocol.Min, ProtocolMax: protocol.Max, Endpoint: e.cfg.Cluster.Advertise,
	}
	if b := e.later.backend.Load(); b != nil {
		// Send the generation in which the Raft log was created, not the current generation. Otherwise a
		// follower that was offline while the generation was raised would be refused, and could never catch up.
		h.Generation = (*b).View().FoundedGeneration()
	}
	return h
}

// serveAgents opens the agents' socket. Agents require a node certificate from their cluster, so a standalone daemon
// without one can queue runs but cannot serve agents.
func (e *endpoints) serveAgents(modules []Module, db *database, sickness func() string, idle func() error) error {
	if e.out.Identity == nil {
		e.log.Warn("no node certificate: agents cannot connect", "hint", fmt.Sprintf(
			"run `forgeyard pki init --cluster-id %s` and `forgeyard pki issue node NAME --id %s --out %s`, then restart",
			e.self.Cluster, e.self.Node, e.cfg.IdentityDir()))
		return nil
	}
	// The transport has already checked that the peer's kind may use this RPC family. An idle daemon answers like a
	// starting one, so that agents and hosts keep their work and try again.
	anyAgent := func(transport.Peer, transport.Family, string) error {
		if err := idle(); err != nil {
			return transport.CodeStarting.Because("%v", err)
		}
		return nil
	}
	agents, err := e.listen(e.out.Agents, pki.KindAgent, e.cfg.Cluster.Limits.Agents, anyAgent)
	if err != nil {
		return err
	}
	agents.ServeCondition(func(ctx context.Context) transport.Condition {
		if err := db.ready(ctx); err != nil {
			return transport.Condition{Fitness: transport.Unready, Cause: err.Error()}
		}
		if cause := sickness(); cause != "" {
			return transport.Condition{Fitness: transport.Sick, Cause: cause}
		}
		return transport.Condition{Fitness: transport.Fit}
	})
	for _, m := range modules {
		if m.ServeAgents != nil {
			m.ServeAgents(agents)
		}
	}
	e.life.onStop("the agents' endpoint", func(context.Context) error { return agents.Close() })
	return nil
}

// serveNodes opens the socket for traffic between nodes. It also accepts lifelines: idle TCP connections
// from other voters. When this process dies, the connections close, so the voters notice at once.
func (e *endpoints) serveNodes(admission *membership.Admission, directory *membership.Directory) (*transport.Endpoint, error) {
	admit := func(peer transport.Peer, family transport.Family, method string) error {
		if err := admission.Admit(peer, family, method); err != nil || family != transport.FamilyRaft {
			return err
		}
		// e.later.boots is not nil here, because admission.Admit refuses every peer until that pointer is set.
		return e.later.boots.Load().Admit(e.life.ctx, peer.Node())
	}
	nodes, err := e.listen(e.out.Cluster, pki.KindNode, e.cfg.Cluster.Limits.Connections, admit)
	if err != nil {
		return nil, err
	}
	nodes.SetResolver(directory.Resolve)
	release := closeFirst(e.out.Cluster)
	e.life.onStop("the nodes' endpoint", func(context.Context) error { release(); return nodes.Close() })
	if l := e.out.Lifelines; l != nil {
		e.life.work.Go(func() { echo.ServeLifelines(l, e.self.Incarnation) })
		e.life.onStop("the lifelines", func(context.Context) error { return l.Close() })
	}
	return nodes, nil
}

// incumbent returns a node's current incarnation, according to the committed cluster state.
func (e *endpoints) incumbent(node fsm.NodeID) (committed fsm.IncarnationID) {
	if b := e.later.backend.Load(); b != nil {
		m, _ := (*b).View().Member(node)
		committed = m.Incarnation
	}
	return committed
}

// onRefusal handles a refused connection. This is how a node learns that it is a duplicate or has been removed.
func (e *endpoints) onRefusal(_ net.Addr, peer pki.Subject, err *transport.Error) {
	if w := e.later.boots.Load(); w != nil && err.Remote && err.Code == transport.CodeDuplicate {
		w.Refused(err)
	}
	if !err.Remote && err.Code == transport.CodeRevoked && peer.Kind == pki.KindHost {
		e.revokedHosts.refused(peer.ID)
	}
	if b := e.later.backend.Load(); b != nil {
		e.removal.Refused(*b, peer, err)
	}
}
