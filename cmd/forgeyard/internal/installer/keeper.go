// This file upgrades a keeper. The keeper executes the new binary in its own process, so its services keep running and
// their ports stay open.

package installer

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// handOverWithin is how long an upgrade waits for a keeper to finish its rollouts, watch periods and commands.
const handOverWithin = 5 * time.Minute

// upgradeKeeper switches a keeper to the new binary. The host's link process is upgraded first, which shows that the new binary works.
func (u units) upgradeKeeper(ctx context.Context, host string) error {
	ask := func(args ...string) (string, error) {
		out, err := u.in.change(ctx, host, machine.Keeper, nil, args...)
		return strings.TrimSpace(out), err
	}
	switch state, err := ask("replace"); {
	case err != nil || state == "current":
		return err
	case state == "unable" && u.in.RestartKeepers:
		return u.restartKeeper(ctx, host)
	case state == "unable":
		u.in.Note("%s: the keeper stays as it is, because the old or the new Forgeyard version cannot hand running services over; "+
			"--restart-keepers replaces it, which interrupts this host's services", host)
		return nil
	}
	u.in.Note("%s: replacing the keeper and the proxy, once no rollout, watch period or command is in progress", host)
	errBehind := errors.New("the keeper does not run the new binary yet")
	err := poll(ctx, handOverWithin, func() (bool, error) {
		if state, err := ask(); err != nil || state == "current" {
			return true, err
		}
		return false, errBehind
	})
	if errors.Is(err, errBehind) {
		return plan.ErrBlocked.Because("the keeper on %s is still busy after %s, and will replace itself when it is idle", host, handOverWithin).
			Hinted("see journalctl -u forgeyard-keeper there, and repeat the command for the other hosts")
	} else if err != nil {
		return err
	}
	return u.await(ctx, host, setup.DeployHost, process{})
}

// restartKeeper restarts a keeper and waits until the host serves the same revisions again, so that only one host is
// interrupted at a time.
func (u units) restartKeeper(ctx context.Context, host string) error {
	before, err := u.healthyOn(ctx, host)
	if err != nil {
		return err
	}
	u.in.Note("%s: restarting the keeper; the services of this host are interrupted now", host)
	if _, err := u.in.change(ctx, host, machine.Restart, nil, string(setup.KeeperUnit)); err != nil {
		return err
	}
	link, err := u.in.link(ctx, u.in.label(host))
	if err != nil {
		return err
	}
	var stopped process
	if link.LastSeen != nil { // Remember LastSeen, because any earlier report may be from the keeper that was just stopped.
		stopped.stopped = *link.LastSeen
	}
	if err := u.await(ctx, host, setup.DeployHost, stopped); err != nil {
		return err
	}
	return poll(ctx, readyWithin, func() (bool, error) {
		now, err := u.healthyOn(ctx, host)
		for name := range before {
			if err == nil && !now[name] {
				err = errHost.Because("%s is not healthy on %s after the keeper's restart; see: forgeyard env status %[1]s", name, host)
			}
		}
		return false, err
	})
}

func (u units) healthyOn(ctx context.Context, host string) (map[string]bool, error) {
	list, err := call(ctx, u.in, u.in.Folder.Hosts, API.Environments)
	healthy := map[string]bool{}
	for _, e := range list.Environments {
		for _, h := range e.Hosts {
			if h.Name == u.in.label(host) && h.Present && h.Healthy {
				healthy[e.Name] = true
			}
		}
	}
	return healthy, err
}
