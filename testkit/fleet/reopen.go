// This file sets up a fleet around the data that an earlier fleet has left.

package fleet

import (
	"context"

	"github.com/forgeyard/forgeyard/fsm"
)

// Identity holds the ids that a fleet's data refers to.
type Identity struct {
	Cluster fsm.ClusterID
	Nodes   []fsm.NodeID
}

// Identity returns the ids that Reopen needs.
func (f *Fleet) Identity() Identity {
	id := Identity{Cluster: f.Cluster()}
	for _, n := range f.Nodes() {
		id.Nodes = append(id.Nodes, n.ID)
	}
	return id
}

// Reopen is like Start for a folder that has the data directories of an earlier fleet, and none of its certificates.
// The options must name the same ports. Reopen issues new certificates for the same ids, and starts only PostgreSQL.
// The caller then fills the database, and starts the daemons, the agents and the hosts.
func Reopen(ctx context.Context, opts Options, former Identity) (*Fleet, error) {
	f := newFleet(opts)
	f.former = former
	return f.start(ctx, f.startPostgres, f.issueCertificates, f.addStoppedAgentsAndHosts)
}

func (f *Fleet) addStoppedAgentsAndHosts(context.Context) error {
	var agents []string
	for i := range f.opts.Agents {
		agents = append(agents, indexed("agent-", i))
	}
	if f.opts.Secrets {
		agents = append(agents, trustedAgent)
	}
	for _, name := range agents {
		a, err := f.newAgent(name)
		if err != nil {
			return err
		}
		f.agents = append(f.agents, a)
	}
	for i := range f.opts.Hosts {
		h, err := f.newHost(i)
		if err != nil {
			return err
		}
		f.hosts = append(f.hosts, h)
	}
	return nil
}
