// This file upgrades a keeper. The keeper executes the new binary in its own process, so its services keep running and
// their ports stay open.

package units

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// handOverWithin is how long an upgrade waits for a keeper to finish its rollouts, watch periods and commands.
const handOverWithin = 5 * time.Minute

// UpgradeKeeper switches a keeper to the new binary. The host's link process is upgraded first, which shows that the new binary works.
func (u Control) UpgradeKeeper(ctx context.Context, host string, mayRestart bool) error {
	ask := func(args ...string) (string, error) {
		out, err := u.Fleet.Change(ctx, host, machine.Keeper, nil, args...)
		return strings.TrimSpace(out), err
	}
	switch state, err := ask("replace"); {
	case err != nil || state == "current":
		return err
	case state == "unable" && mayRestart:
		return u.RestartKeeper(ctx, host)
	case state == "unable":
		u.Fleet.Note("%s: the keeper stays as it is, because it cannot hand its services over to the new binary; "+
			"--restart-keepers replaces it, which interrupts this host's services", host)
		return nil
	}
	u.Fleet.Note("%s: replacing the keeper and the proxy, once no rollout, watch period or command is in progress", host)
	errBehind := errors.New("the keeper does not run the new binary yet")
	err := envops.Until(ctx, handOverWithin, installer.PollEvery, func() (bool, error) {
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
	return u.Await(ctx, host, setup.DeployHost, Process{})
}

// RestartKeeper restarts a keeper and waits until the host serves the same revisions again, so that only one host is
// interrupted at a time.
func (u Control) RestartKeeper(ctx context.Context, host string) error {
	before, err := u.healthyOn(ctx, host)
	if err != nil {
		return err
	}
	u.Fleet.Note("%s: restarting the keeper; the services of this host are interrupted now", host)
	if _, err := u.Fleet.Change(ctx, host, machine.Restart, nil, string(setup.KeeperUnit)); err != nil {
		return err
	}
	link, err := u.Fleet.Link(ctx, u.Fleet.HostName(host))
	if err != nil {
		return err
	}
	var stopped Process
	if link.LastSeen != nil { // Remember LastSeen, because any earlier report may be from the keeper that was just stopped.
		stopped.Stopped = *link.LastSeen
	}
	if err := u.Await(ctx, host, setup.DeployHost, stopped); err != nil {
		return err
	}
	return envops.Until(ctx, installer.ReadyWithin, installer.PollEvery, func() (bool, error) {
		now, err := u.healthyOn(ctx, host)
		for name := range before {
			if err == nil && !now[name] {
				err = installer.ErrHost.Because("%s is not healthy on %s after the keeper's restart; see: forgeyard env status %[1]s", name, host)
			}
		}
		return false, err
	})
}

func (u Control) healthyOn(ctx context.Context, host string) (map[string]bool, error) {
	list, err := installer.Call(ctx, u.Fleet, u.Fleet.Folder.Hosts, installer.API.Environments)
	healthy := map[string]bool{}
	for _, e := range list.Environments {
		for _, h := range e.Hosts {
			if h.Name == u.Fleet.HostName(host) && envops.IsHealthyOn(h) {
				healthy[e.Name] = true
			}
		}
	}
	return healthy, err
}
