// This file kills a coordinator in the middle of its work, and checks the release channels afterwards.

package fleet

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/testkit/channels"
)

// KillWhen polls a query that returns one boolean, and kills the daemon as soon as it is true.
func (f *Fleet) KillWhen(ctx context.Context, n *Node, sql string, args ...any) error {
	c, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(context.WithoutCancel(ctx)) }()
	for {
		var now bool
		if err := c.QueryRow(ctx, sql, args...).Scan(&now); err != nil {
			return fmt.Errorf("wait for the moment to kill %s: %w", n.Name, err)
		}
		if now {
			return n.Kill()
		}
		time.Sleep(time.Millisecond)
	}
}

// WaitHealthy returns once every daemon sees all daemons as healthy voters and all roles as active.
func (f *Fleet) WaitHealthy(ctx context.Context) error {
	nodes := f.Nodes()
	for _, n := range nodes {
		_, err := n.WaitStatus(ctx, "a healthy fleet", func(s health.ClusterStatus) bool {
			return s.Headline != health.NoQuorum && s.Quorum.VotersHealthy == len(nodes) && s.Roles.Active == s.Roles.Runnable
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// CheckChannels runs channels.Check on the publisher that Options.Downloads enables.
func (f *Fleet) CheckChannels(ctx context.Context) (published int, err error) {
	c, err := f.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close(context.WithoutCancel(ctx)) }()
	return channels.Check(ctx, c, "downloads", f.Downloads())
}
