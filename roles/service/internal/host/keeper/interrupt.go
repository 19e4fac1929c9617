// This file limits the downtime when a running service must be stopped before its new instance can
// start. The host checks what it can before it stops the service, and tries the new instance only once.

package keeper

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// abandoned records a failed switch to the live rollout: the host stopped a working instance, and its replacement
// failed. The record is saved to disk, so that the host does not repeat the attempt after a reboot or an upgrade.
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

// beginAttempt is called when a host that is catching up has downloaded the live instance's files. It
// allows the instance to start, unless a check shows that the start would fail.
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

// abandon gives up switching this host to the instance that the coordinator has made live. The host
// keeps serving the previous instance until a user's next rollout goes live.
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
