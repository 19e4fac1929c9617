// This file builds the first part of a daemon, which holds the identity and settings that every other part uses.

package daemon

import (
	"log/slog"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// protocol is the range of protocol versions that this binary supports. Max is also its highest feature version.
var protocol = fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}

// process holds what all parts of a daemon share. Its fields never change.
type process struct {
	cfg    config.Config
	out    Outside
	log    *slog.Logger
	self   cluster.Identity
	life   *lifetime
	meters meters
}

// newProcess determines the node's identity, and generates a new incarnation. The data directory must belong to the
// node in the certificate. A standalone daemon without a certificate generates its ids at the first start, and stores
// them.
func newProcess(cfg config.Config, out Outside, life *lifetime) (*process, error) {
	want, mustMatch := config.NodeState{Cluster: cluster.NewClusterID(), Node: cluster.NewNodeID()}, false
	if out.Identity != nil {
		subject := out.Identity.Subject()
		node, ok := subject.NodeID()
		if !ok {
			return nil, pki.ErrKind
		}
		want, mustMatch = config.NodeState{Cluster: subject.Cluster, Node: node}, true
	}
	bound, err := config.Persist(cfg.IdentityDir(), want, mustMatch)
	if err != nil {
		return nil, err
	}
	self := cluster.Identity{Cluster: bound.Cluster, Node: bound.Node, Incarnation: cluster.NewIncarnationID(), Name: cfg.Cluster.NodeID}
	return &process{cfg: cfg, out: out, log: out.Logger, self: self, life: life, meters: newMeters(out)}, nil
}

func (p *process) distributed() bool { return p.cfg.Cluster.Mode == config.Distributed }

// member returns the entry that this node proposes for itself in the cluster's member list.
func (p *process) member() fsm.Member {
	return fsm.Member{
		Node: p.self.Node, Incarnation: p.self.Incarnation, Name: p.self.Name, Endpoint: fsm.Endpoint(p.cfg.Cluster.Advertise),
		Agents: fsm.Endpoint(p.cfg.Agents.Advertise), Protocol: protocol, Build: p.out.Version.Version,
	}
}
