// This file checks the connections of a running command: to the environments that it uses, and from a container to other machines.

package machine

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/wayout"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// startDelay gives a command time to start before its network connections are first checked.
	startDelay = 250 * time.Millisecond
	// wayOutInterval is the time between two checks of a container's outbound connectivity.
	wayOutInterval = 5 * time.Second
	// wayOutTick is that of the default health probes, whose wake-ups then serve these checks too.
	wayOutTick = 250 * time.Millisecond
	// wayOutPatience is how many checks must fail before previously working outbound connectivity counts
	// as lost. The delay leaves time to restore the container runtime's rules after a firewall reload.
	wayOutPatience = 4
)

// checkConnections watches a command's network connections until ctx is done, and writes any problems
// to report. The parameter name is the name of the command's container, or "" if it has none.
func (m *Machine) checkConnections(ctx context.Context, name string, report *networkReport) {
	var c wayout.Container
	var checks tasks.Children
	defer checks.Wait()
	if backoff.Sleep(ctx, startDelay) != nil {
		return
	}
	if name != "" {
		r, err := m.containers.runtime()
		if err != nil { // The container could not have started without a runtime, so there is nothing to check.
			return
		}
		for pause := startDelay; c.PID == 0; pause = min(2*pause, blockedInterval) {
			if c.PID = r.PID(ctx, name); c.PID == 0 && backoff.Sleep(ctx, pause) != nil {
				return
			}
		}
		c.Docker = r.Docker()
		if r.Rootless() { // Skip the check of outbound connectivity, because a rootless container's connections leave from the host's own network.
			report.set(&report.wayOut, "")
		} else {
			checkNext := m.containers.wayOut.Follow(c)
			check := func() wayout.Finding { return checkNext(ctx) }
			checks.Go(func() {
				followWayOut(ctx, check, m.containers.rules.suspect, func(problem string) { report.set(&report.wayOut, problem) })
			})
		}
	}
	if uses := report.command.Uses; len(uses) > 0 {
		checkUses(ctx, uses, c.PID, func(problem string) { report.set(&report.uses, problem) })
	}
}

// followWayOut checks a container's outbound connectivity until ctx is cancelled. If a new container has none, that is reported at once.
// If connectivity is lost later, the runtime's firewall rules may have been removed, so it calls restore() before it reports the problem.
func followWayOut(ctx context.Context, check func() wayout.Finding, restore func(), report func(problem string)) {
	failures := wayOutPatience
	for {
		found := check()
		switch {
		case ctx.Err() != nil:
			return
		case found.Fault == wayout.None:
			failures = 0
		default:
			failures++
		}
		if failures == 1 && found.Fault == wayout.NotMasqueraded {
			restore()
		}
		if failures == 0 || failures >= wayOutPatience {
			report(found.Advice)
		}
		if backoff.Sleep(ctx, tasks.ToTick(wayOutInterval, wayOutTick)) != nil {
			return
		}
	}
}
