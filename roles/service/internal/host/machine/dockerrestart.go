// This file restarts the Docker engine. The keeper first stops the containers in order, and lets each
// drain its requests. Otherwise the engine would stop them all at once, and kill them after ten seconds.

package machine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// dockerEngine is the part of container.Runtime that a restart needs.
type dockerEngine interface {
	Running(ctx context.Context, except []string) ([]string, error)
	CheckRestart(ctx context.Context) error
	RestartEngine(ctx context.Context, rules []container.RuleSet) error
}

// dockerRestart restarts the Docker daemon, and delays the start of new containers meanwhile. Only its method await is safe for concurrent use.
type dockerRestart struct {
	done atomic.Pointer[chan struct{}] // done is closed when the latest attempt to restart Docker has finished.
	// failure records that a restart of Docker interrupted the services without restoring Docker's
	// firewall rules. Docker is then not restarted again until the rules are back.
	failure error
}

// await waits for any restart of Docker that is in progress.
func (d *dockerRestart) await(ctx context.Context) error {
	if done := d.done.Load(); done != nil {
		select {
		case <-*done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// run restarts the Docker engine, provided that all running containers are those of long-running services. The keeper restarts those afterwards,
// but it would not repeat an interrupted migration, task or backup. The function "services" returns the services' current containers, by name.
func (d *dockerRestart) run(ctx context.Context, engine dockerEngine, rules []container.RuleSet, services func() map[string]*networkReport) error {
	if d.failure != nil {
		return d.failure
	}
	if err := engine.CheckRestart(ctx); err != nil {
		return fmt.Errorf("restart Docker yourself, because %w", err)
	}
	done := make(chan struct{})
	d.done.Store(&done)
	defer close(done)
	var stopped []string
	for { // A drain may take long, so look again for containers that have started meanwhile.
		left := services()
		maps.DeleteFunc(left, func(name string, _ *networkReport) bool { return slices.Contains(stopped, name) })
		stopped = slices.AppendSeq(stopped, maps.Keys(left))
		others, err := engine.Running(ctx, stopped)
		if err != nil {
			return err
		}
		if len(others) > 0 {
			return fmt.Errorf("run sudo systemctl restart docker, which also stops %s", strings.Join(others[:min(len(others), 3)], ", "))
		}
		if len(left) == 0 {
			break
		}
		stopInOrder(slices.Collect(maps.Values(left)))
	}
	if err := engine.RestartEngine(ctx, rules); err != nil {
		d.failure = fmt.Errorf("restart Docker yourself, because the keeper's attempt has failed: %w", err)
	}
	return d.failure
}

// stopInOrder returns when all the containers have ended.
func stopInOrder(left []*networkReport) {
	for len(left) > 0 {
		next := nextToStop(left)
		for _, c := range next {
			c.command.Interrupt("Docker must be restarted to write its firewall rules again")
		}
		for _, c := range next {
			<-c.ended
		}
		left = slices.DeleteFunc(left, func(c *networkReport) bool { return slices.Contains(next, c) })
	}
}

// nextToStop returns the containers in left that can stop now, because no other one depends on them. The containers of mutually
// dependent environments stop together. TCP services stop as late as possible, because any other service may be their client.
func nextToStop(left []*networkReport) []*networkReport {
	uses := map[string][]string{}
	for _, c := range left {
		name := c.command.Folder.Environment()
		uses[name] = append(uses[name], c.command.UsedEnvironments...)
	}
	var tcp, others []*networkReport
	for _, c := range left {
		name, needed := c.command.Folder.Environment(), false
		for user := range uses {
			needed = needed || dependsOn(uses, user, name) && !dependsOn(uses, name, user)
		}
		switch {
		case needed:
		case c.command.Service.Protocol == model.ProtocolTCP:
			tcp = append(tcp, c)
		default:
			others = append(others, c)
		}
	}
	if others != nil {
		return others
	}
	return tcp
}

// dependsOn reports whether one environment uses another, directly or through others.
func dependsOn(uses map[string][]string, user, used string) bool {
	seen := map[string]bool{}
	for todo := slices.Clone(uses[user]); len(todo) > 0; todo = todo[1:] {
		if name := todo[0]; !seen[name] {
			seen[name], todo = true, append(todo, uses[name]...)
		}
	}
	return seen[used]
}
