// This file adds a daemon to a running fleet.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// maxNodes is how many daemons can be named node-a to node-z.
const maxNodes = 26

// AddNode starts one more daemon and returns once it is an active learner or observer.
func (f *Fleet) AddNode(ctx context.Context, observer bool) (*Node, error) {
	f.adding.Lock()
	defer f.adding.Unlock()
	ctx, cancel := context.WithTimeout(ctx, readyTimeout/2)
	defer cancel()
	if len(f.Nodes()) == maxNodes {
		return nil, fmt.Errorf("a fleet on one machine has at most %d daemons", maxNodes)
	}
	leader, err := f.Leader(ctx)
	if err != nil {
		return nil, err
	}
	n, err := f.newNode(len(f.Nodes()))
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	f.nodes = append(f.nodes, n)
	f.mu.Unlock()
	var added model.Added
	if err := leader.call(ctx, http.MethodPost, "/v1/cluster/add", model.AddRequest{Node: n.ID, Name: n.Name, Observer: observer}, &added); err != nil {
		return nil, fmt.Errorf("token for %s: %w", n.Name, err)
	}
	token := filepath.Join(n.dir, "join-token")
	if err := os.WriteFile(token, []byte(added.Token), 0o600); err != nil {
		return nil, err
	}
	if err := n.start("--join-token-file", token); err != nil {
		return nil, err
	}
	_, err = n.WaitStatus(ctx, n.Name+" to join", func(s health.ClusterStatus) bool {
		return slices.ContainsFunc(s.Members, func(m health.MemberRow) bool { return m.Node == n.ID && m.State == fsm.Active })
	})
	if err != nil && !n.process().Running() {
		err = errors.Join(err, n.ended())
	}
	return n, err
}

// seeds returns the cluster addresses through which a new node can join: those of the running daemons, or the first daemon's if none is running.
func (f *Fleet) seeds() (seeds []string) {
	nodes := f.Nodes()
	for _, n := range nodes {
		if n.State() == "running" {
			seeds = append(seeds, n.clusterAddr.String())
		}
	}
	if seeds == nil && len(nodes) > 0 {
		seeds = append(seeds, nodes[0].clusterAddr.String())
	}
	return seeds
}
