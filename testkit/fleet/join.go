// This file forms the cluster: the first daemon bootstraps, and the others join with a token and are promoted.

package fleet

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// notReady is the error code with which a daemon refuses to promote a node that is not ready to vote yet.
const notReady = "FY-MEMBER-002"

// readyTimeout is the timeout for each step of starting the fleet.
const readyTimeout = 60 * time.Second

func (f *Fleet) startFirstNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	first := f.nodes[0]
	if err := first.start("--bootstrap"); err != nil {
		return err
	}
	if _, err := first.WaitStatus(ctx, "the first leader", func(s health.ClusterStatus) bool {
		// Also wait for a writable database, because join tokens cannot be issued without one.
		return s.Leader.Node == first.ID && s.Leader.Epoch.Epoch > 0 && len(s.PostgreSQL.Writable) > 0
	}); err != nil {
		return err
	}
	f.progress(first.Name, "leader", first.clusterAddr.String())
	return nil
}

// startOtherNodes starts all nodes but the first, lets them join concurrently, and then promotes them to voters one at a time.
func (f *Fleet) startOtherNodes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, n := range f.nodes[1:] {
		if err := f.startJoiner(ctx, n); err != nil {
			return err
		}
	}
	for _, n := range f.nodes[1:] {
		if err := f.promote(ctx, n); err != nil {
			return err
		}
		f.progress(n.Name, "voter", n.clusterAddr.String())
	}
	return nil
}

func (f *Fleet) startJoiner(ctx context.Context, n *Node) error {
	var added model.Added
	if err := f.nodes[0].postWithRetry(ctx, "/v1/cluster/add", model.AddRequest{Node: n.ID, Name: n.Name}, &added); err != nil {
		return fmt.Errorf("token for %s: %w", n.Name, err)
	}
	token := filepath.Join(n.dir, "join-token")
	if err := os.WriteFile(token, []byte(added.Token), 0o600); err != nil {
		return err
	}
	return n.start("--join-token-file", token)
}

func (f *Fleet) promote(ctx context.Context, n *Node) error {
	if _, err := f.nodes[0].WaitStatus(ctx, n.Name+" to catch up", func(s health.ClusterStatus) bool {
		for _, m := range s.Members {
			if m.Node == n.ID && m.State == fsm.Active {
				return true
			}
		}
		return !n.process().Running()
	}); err != nil {
		return err
	}
	if !n.process().Running() {
		return n.ended()
	}
	for { // Promotion is idempotent, so it can also be retried after an unknown outcome.
		err := f.nodes[0].postWithRetry(ctx, "/v1/cluster/promote", model.PromoteRequest{Node: n.Name}, nil)
		if err == nil || ctx.Err() != nil || !strings.Contains(err.Error(), `"retryable":true,"outcome_unknown":true`) {
			return err
		}
	}
}

// postWithRetry sends a POST, and retries it after temporary errors that had no effect. Such errors occur on an
// overloaded test machine: the leader may briefly lose its quorum, and a new leader has no health reports at first.
func (n *Node) postWithRetry(ctx context.Context, path string, req, resp any) error {
	for {
		err := n.call(ctx, http.MethodPost, path, req, resp)
		if err == nil || !strings.Contains(err.Error(), `"retryable":true,"outcome_unknown":false`) && !strings.Contains(err.Error(), notReady) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// waitRoles returns once every role that some daemon can run is active.
func (f *Fleet) waitRoles(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	s, err := f.nodes[0].WaitStatus(ctx, "the roles", func(s health.ClusterStatus) bool {
		return s.Roles.Runnable > 0 && s.Roles.Active == s.Roles.Runnable
	})
	if err != nil {
		return err
	}
	f.progress("roles", "active", fmt.Sprintf("%d of %d", s.Roles.Active, s.Roles.Runnable))
	return nil
}
