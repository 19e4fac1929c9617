// Package installer reaches the machines and the daemons of a fleet, over the operator's own ssh and with the folder
// that forgeyard init has written. No daemon gets a login or root anywhere.
//
// The commands of forgeyard fleet are in the packages apply, restore, relocate and reboot below it. Each observes its
// facts through a Fleet, turns them into a plan with a pure function, and lets package operation run the steps.
package installer

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// ErrHost means that a step has failed on a machine.
var ErrHost = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-003", Message: "the command has failed on one of the machines",
	Hint: "fix the cause and repeat the command; the machines after this one were not changed",
}

// Fleet reaches the machines and the daemons that a folder describes. It holds no state of an operation.
type Fleet struct {
	Folder setup.Fleet
	// UseThisFolder accepts this copy of the folder even if it lacks changes that were made from another copy.
	UseThisFolder bool

	Machines machine.Machines
	// Dial returns an API client that tries the daemons on the given hosts in turn. It authenticates with
	// the admin credentials in the fleet's folder.
	Dial func(folder setup.Fleet, hosts []string) (API, error)
	// LookupHost returns the addresses of a name.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// IsThisMachine reports whether a name leads to the machine on which the command runs.
	IsThisMachine func(ctx context.Context, host string) bool

	Note func(format string, args ...any) // Note reports progress.
	Show func(text string)                // Show prints lines that a machine has written.
	// LeftOut, if set, is called for each machine that is skipped because it is powered off.
	LeftOut func(host string)
}

// Real returns a Fleet that uses ssh and the network. The caller sets its folder, Note and Show.
func Real() Fleet {
	return Fleet{
		Machines: machine.Shell{}, Dial: dial,
		LookupHost: net.DefaultResolver.LookupHost, IsThisMachine: setup.IsThisMachine,
	}
}

// Select validates the hosts that a user has named. An empty list selects all hosts.
func (fleet Fleet) Select(hosts []string) ([]string, error) {
	for _, host := range hosts {
		if !slices.Contains(fleet.Folder.Machines(), host) {
			return nil, plan.ErrBlocked.Because("fleet.yaml has no machine %q; it has %s", host, strings.Join(fleet.Folder.Machines(), ", ")).
				Hinted("add one with: forgeyard fleet add")
		}
	}
	return slices.DeleteFunc(fleet.Folder.Machines(), func(host string) bool { return len(hosts) > 0 && !slices.Contains(hosts, host) }), nil
}

// Change runs a script that modifies the given machine.
func (fleet Fleet) Change(ctx context.Context, host string, script machine.Script, input io.Reader, args ...string) (string, error) {
	out, err := fleet.Machines.Run(ctx, host, script, input, args...)
	switch {
	case err == nil:
		return string(out), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case strings.Contains(err.Error(), "\n"):
		fleet.Show(err.Error())
		return "", ErrHost.Because("%s: %s failed; see the output above", host, script)
	}
	return "", ErrHost.Because("%s: %v", host, err)
}

// Uninstall connects to the machine at address, and uninstalls everything that the fleet's folder lists as installed for host.
func (fleet Fleet) Uninstall(ctx context.Context, address, host string, flags ...string) error {
	fleet.Note("%s: uninstalling", address)
	args := append(flags, fleet.Folder.Store())
	for _, r := range fleet.Folder.Installed(host) {
		args = append(args, string(r))
	}
	return fleet.RunAndReport(ctx, address, machine.Uninstall, args...)
}

// RunAndReport runs a script, and shows each line of its output.
func (fleet Fleet) RunAndReport(ctx context.Context, host string, script machine.Script, args ...string) error {
	out, err := fleet.Change(ctx, host, script, nil, args...)
	for line := range strings.Lines(out) {
		fleet.Note("%s: %s", host, strings.TrimSpace(line))
	}
	return err
}
