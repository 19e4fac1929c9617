// This file plans the upgrade of daemons whose feature version is below the floor.

package plan

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// crossesFloor reports whether the new daemons would stay idle until the last older one is gone.
func (r UpgradeRequest) crossesFloor(f Facts) bool {
	if r.Supports <= features.Floor {
		return false
	}
	if r.Active > 0 {
		return r.Active < features.Floor
	}
	// No daemon has answered, so their binaries must tell.
	isOlder := func(m Machine) bool { return m.IsOurs() && m.State.Feature < features.Floor }
	return slices.ContainsFunc(f.Daemons, isOlder)
}

// switchTogether copies the binary to all daemons before it restarts any, and restarts all before it waits for any.
func (p *Plan) switchTogether(f Facts, digest string) {
	daemons := p.inOrder(setup.Daemon)
	if len(daemons) < len(f.Daemons) {
		p.refuse(ErrBlocked.Because("the feature version is below %d, so all daemons must be upgraded first, "+
			"and together; no machine was changed", features.Floor).
			Hinted("repeat the command without naming machines"))
	}
	behind := slices.DeleteFunc(slices.Clone(daemons), func(h HostPlan) bool {
		process, runs := h.machine.State.Units[setup.DaemonUnit]
		return h.Image == digest && runs && !process.OtherImage
	})
	if len(behind) > 0 {
		p.Irreversible = fmt.Sprintf("The daemons restart together, and then activate feature version %d themselves.\n"+
			"There is no way back to the release that runs now.\n"+
			"Services keep running, but a host gets no orders until its keeper has been replaced.", features.Floor)
	}
	for _, h := range behind {
		p.add(StageImage, h.Host, "")
	}
	for _, h := range behind {
		p.add(SwitchDaemon, h.Host, setup.Daemon)
	}
	for _, h := range daemons {
		p.add(Await, h.Host, setup.Daemon)
	}
}
