// This file plans to switch the daemons of a fleet off for a move, or on again.

package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// SwitchDaemons plans to turn every daemon on or off. It refuses if a daemon's host name now resolves to a different
// machine. To turn them on, only a majority must be reachable, so that one lost machine does not keep the websites down.
func SwitchDaemons(f Facts, kind Kind) (p Plan) {
	var elsewhere []string
	silent := slices.DeleteFunc(slices.Clone(f.Daemons), Machine.Reached)
	for _, m := range f.Daemons {
		switch {
		case !m.Reached() && kind == SwitchOn && 2*len(silent) < len(f.Daemons):
			p.Remarks = append(p.Remarks, fmt.Sprintf("warning: %s does not answer. If it is lost: forgeyard fleet remove %[1]s --lost. "+
				"If it returns, delete /etc/systemd/system/forgeyard.service.d/standby.conf there, and run: forgeyard fleet apply", m.Host))
			continue
		case !m.Reached():
			elsewhere = append(elsewhere, m.Host+" does not answer: "+m.Unreachable)
		case !m.IsOurs():
			elsewhere = append(elsewhere, m.Host+" leads to a machine that this folder has not installed")
		}
		p.add(kind, m.Host, setup.Daemon)
	}
	for _, m := range f.Daemons { // A daemon becomes ready only in a quorum, so wait for none until all have started.
		if kind == SwitchOn && m.Reached() {
			p.add(Await, m.Host, setup.Daemon)
		}
	}
	if elsewhere != nil {
		p.refuse(ErrBlocked.Because("%s", strings.Join(elsewhere, "; ")).
			Hinted("make sure that each of these host names resolves to the old machine, and that the machine is reachable; then repeat the command"))
	}
	return p
}
