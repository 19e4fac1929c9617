// Package installer is forgeyard fleet: it brings machines to what the folder of forgeyard init describes, over the operator's
// own ssh. No daemon gets a login or root anywhere.
//
// Every command takes one way. It locks the fleet, observes the folder (package setup) and the machines (package machine), lets
// package plan turn these facts into steps or a refusal, and runs the steps. Every step can be repeated, so an interrupted
// command is continued by running it again.
//
// This file: the commands.
package installer

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

var errHost = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-003", Message: "a machine has failed",
	Hint: "fix the cause and repeat the command; the machines after this one were not changed",
}

// Installer works on one fleet.
type Installer struct {
	Folder setup.Fleet
	Outside
	Note func(format string, args ...any) // reports progress
	Show func(text string)                // shows lines that a machine has written

	JobWait   time.Duration // how long an agent's jobs may run before it is restarted
	Overwrite bool          // the folder's files replace files that were edited on a machine
	// RestartKeepers lets an upgrade restart the keepers that cannot replace themselves, or whose flags have changed.
	RestartKeepers bool

	restoring *firststart.Restoring // see setup.Tickets
}

// Select checks the hosts that a user has named; none means all.
func (in Installer) Select(hosts []string) ([]string, error) {
	for _, host := range hosts {
		if !slices.Contains(in.Folder.Machines(), host) {
			return nil, plan.ErrBlocked.Because("fleet.yaml has no machine %q; it has %s", host, strings.Join(in.Folder.Machines(), ", ")).
				Hinted("add one with: forgeyard fleet add")
		}
	}
	return slices.DeleteFunc(in.Folder.Machines(), func(host string) bool { return len(hosts) > 0 && !slices.Contains(hosts, host) }), nil
}

// Plan returns what Apply would do.
func (in Installer) Plan(ctx context.Context, hosts []string) (plan.Plan, error) {
	facts, err := observer{in}.facts(ctx, hosts)
	if err != nil {
		return plan.Plan{}, err
	}
	return in.planApply(ctx, facts), nil
}

func (in Installer) planApply(ctx context.Context, facts plan.Facts) plan.Plan {
	facts.Admissions, facts.NoAdmissions = observer{in}.admissions(ctx, facts)
	return plan.Apply(facts, in.Overwrite)
}

// Apply brings machines up to date, and stops at the first one that fails.
func (in Installer) Apply(ctx context.Context, hosts []string) error {
	e := executor{in: in}
	return e.carryOut(ctx, hosts, func(f plan.Facts) plan.Plan { return in.planApply(ctx, f) })
}

// Upgrade gives machines a new binary. One that does not become ready returns to its previous binary, and the upgrade stops.
func (in Installer) Upgrade(ctx context.Context, hosts []string, image []byte) error {
	e := executor{in: in, image: image}
	return e.carryOut(ctx, hosts, func(f plan.Facts) plan.Plan {
		request := plan.UpgradeRequest{Digest: setup.Digest(image), RestartKeepers: in.RestartKeepers}
		return plan.Upgrade(f, request)
	})
}

// Renew issues and installs new certificates for machines, and with admin also for the folder.
func (in Installer) Renew(ctx context.Context, hosts []string, admin bool) error {
	if _, err := in.Folder.Certificates().Admin(); err != nil && admin {
		return err
	}
	e := executor{in: in}
	return e.carryOut(ctx, hosts, func(f plan.Facts) plan.Plan { return plan.Renew(f, admin) })
}

// Remove takes a machine out of the fleet and uninstalls it. A lost machine is not contacted.
func (in Installer) Remove(ctx context.Context, host string, lost bool) error {
	in.Folder.Hosts = slices.DeleteFunc(slices.Clone(in.Folder.Hosts), func(other string) bool { return other == host })
	removal, err := observer{in}.removal(ctx, host, lost)
	if err != nil {
		return err
	}
	e := executor{in: in}
	return e.carryOut(ctx, nil, func(f plan.Facts) plan.Plan { return plan.Remove(f, removal) })
}

// RemoveAll uninstalls every machine. The database, the artifact store and the folder stay.
func (in Installer) RemoveAll(ctx context.Context) error {
	var unreachable []string
	e := executor{in: in}
	err := e.carryOut(ctx, in.Folder.Machines(), func(f plan.Facts) (p plan.Plan) {
		p, unreachable = plan.RemoveAll(f)
		return p
	})
	if err == nil && unreachable != nil {
		return errHost.Because("%s", strings.Join(unreachable, "; "))
	}
	return err
}

func (in Installer) tickets() setup.Tickets {
	tickets := in.Folder.Tickets()
	tickets.Restoring = in.restoring
	return tickets
}

// change runs a script that changes the host.
func (in Installer) change(ctx context.Context, host string, script machine.Script, input io.Reader, args ...string) (string, error) {
	out, err := in.Machines.Run(ctx, host, script, input, args...)
	switch {
	case err == nil:
		return string(out), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case strings.Contains(err.Error(), "\n"):
		in.Show(err.Error())
		return "", errHost.Because("%s: %s failed, as the lines above say", host, script)
	}
	return "", errHost.Because("%s: %v", host, err)
}
