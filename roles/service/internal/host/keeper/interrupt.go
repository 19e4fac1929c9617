// This file protects a working service from a new instance that can start only after the service has stopped.
// The host checks the new instance beforehand, and tries it only once.

package keeper

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// abandoned records that the host stopped a working instance to switch to the live rollout, and that the new
// instance then failed. It is saved to disk, so that the host does not try again after a reboot or an upgrade.
type abandoned struct {
	Decision string `json:"decision"`
	Number   uint64 `json:"number"`
	Problem  string `json:"problem"`
}

func (a abandoned) is(d wire.Decision) bool { return a.Decision == d.ID && a.Number == d.Number }

// checkPort returns the reason why an instance's public port cannot be opened, or "" if it can. The
// files, the image and the secrets were already checked when the revision was staged.
func checkPort(set *ports.Set, i *wire.Instance) string {
	if !listens(i) {
		return ""
	}
	return portProblem(set.Check(i.Revision.Listen))
}

func portProblem(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("its public port cannot be opened: %v", err)
}

// triesOnce reports whether the host makes only one attempt to replace its current instance by the instance want. The parameter base is the status of the
// current instance's unit.
//
// If the current instance is crashing anyway, retries do no harm. Workers and files that catch up with a deployment are retried too: their
// revision runs on the other hosts, so a failure is likely to pass, as when the host boots before its database does.
func (p plan) triesOnce(want *wire.Instance, base process.Status) bool {
	if p.overlaps(want) || base.PortError != "" || !base.Healthy && base.Exits > 0 {
		return false
	}
	return stopsFirst(want) || stopsFirst(p.base) || len(want.Revision.Service.Volumes) > 0 || slices.Contains(p.recent, want.Revision.ID)
}

// portIsFree reports whether the instance that the host is switching to can open its public port. If not, it schedules a retry of the switch.
func (d *decision) portIsFree() bool {
	c := d.convergence
	why := checkPort(d.ports, c.decision.Instance)
	if c.blocked = why != ""; c.blocked {
		d.retryLater(why)
	}
	return !c.blocked
}

// beginAttempt lets the newer live instance start once its files are staged, unless a check shows that the start cannot work.
func (d *decision) beginAttempt(p plan) {
	c := d.convergence
	want := c.decision.Instance
	if !d.portIsFree() {
		return
	}
	c.staged, c.once = true, false
	if d.Base != nil {
		base := d.processes.Unit(d.Base.ID)
		c.once = base != nil && p.triesOnce(want, base.Status())
	}
}

// abandon stops this host's attempts to switch to the environment's live instance. The host keeps
// serving its older instance until a user makes another rollout live.
func (d *decision) abandon(why string) {
	c := d.convergence
	d.retryLater(why)
	working := d.Base.Revision.Version
	keep := fmt.Sprintf("rollback %s --to %s", d.environment, working)
	if working == c.decision.Instance.Revision.Version { // Both instances have the same version, and differ only in their settings.
		keep = "deploy " + d.environment
	}
	c.problem += fmt.Sprintf("; the host went back to %s, and does not try again. To keep it: forgeyard env %s; to try again: forgeyard env restart %s",
		working, keep, d.environment)
	d.Abandoned = abandoned{Decision: c.decision.ID, Number: c.decision.Number, Problem: c.problem}
}
