// Package installer implements forgeyard fleet. It brings machines to what the folder of forgeyard init describes, over
// the operator's own ssh. No daemon gets a login or root anywhere.
//
// Every command follows the same sequence. It locks the fleet, observes the folder (package setup) and the machines
// (package machine), lets package plan turn these facts into steps or a refusal, and runs the steps. Every step can be
// repeated, so an interrupted command is continued by running it again.
package installer

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

var errHost = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-003", Message: "the command has failed on one of the machines",
	Hint: "fix the cause and repeat the command; the machines after this one were not changed",
}

// Installer works on one fleet.
type Installer struct {
	Folder setup.Fleet
	Outside
	Note func(format string, args ...any) // reports progress
	Show func(text string)                // shows lines that a machine has written
	// LeftOut, if set, is called for each machine that is skipped because it is powered off.
	LeftOut func(host string)

	JobWait       time.Duration // how long an agent's jobs may run before it is restarted
	Overwrite     bool          // the folder's files replace files that were edited on a machine
	UseThisFolder bool          // UseThisFolder applies this copy of the fleet's folder even if it lacks changes that were made from another copy.
	// RestartKeepers lets an upgrade restart a keeper if the keeper cannot switch to the new binary in place, or if its flags have changed.
	RestartKeepers bool

	restoring *firststart.Restoring // restoring is the ticket for the first start of a restored cluster (see setup.Tickets).
	adding    []string              // adding lists the machines that this command adds as a daemon, agent or host.
}

// Select validates the hosts that a user has named. An empty list selects all hosts.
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
	return in.decide(ctx, hosts, in.applying(ctx, nil))
}

// applying returns the planning function for `fleet apply`. For `fleet move`, moved lists the new addresses.
func (in Installer) applying(ctx context.Context, moved []string) decision {
	tryBucket := sync.OnceValue(func() []string { return daemonsAccess(in.Folder).warnings(ctx) })
	return func(f plan.Facts) plan.Plan {
		if in.restoring == nil && !slices.ContainsFunc(f.Daemons, func(m plan.Machine) bool { return m.State.Member }) {
			// Test access to the bucket only while no daemon has joined the cluster. Once one has, doctor performs a more reliable check.
			f.Notes = slices.Concat(f.Notes, tryBucket())
		}
		if moved == nil {
			f = in.withoutAbsent(ctx, f, in.adding, "forgeyard fleet apply")
		}
		f.Admissions, f.NoAdmissions = observer{in}.admissions(ctx, f)
		if addsDaemon := f.Admissions != nil; addsDaemon {
			f.Notes = append(f.Notes, in.Database.ConnectionNotes(ctx, in.Folder)...)
		}
		if moved != nil {
			return plan.Move(f, moved, in.Overwrite)
		}
		return plan.Apply(f, in.Overwrite)
	}
}

// Apply brings machines up to date, and stops at the first one that fails.
func (in Installer) Apply(ctx context.Context, hosts []string) error {
	e := executor{in: in}
	return e.carryOut(ctx, hosts, in.applying(ctx, nil))
}

// ApplyAll adds the machines in `more` to the fleet folder, and applies the folder to every machine. It returns the names of all
// machines. If the folder is from an earlier Forgeyard version and has no encryption key for stored secrets, ApplyAll also creates one.
func (in Installer) ApplyAll(ctx context.Context, more setup.Fleet) ([]string, error) {
	needsKey := in.needsFirstKey(ctx)
	if !needsKey && len(more.Machines()) == 0 {
		return in.Folder.Machines(), in.Apply(ctx, in.Folder.Machines())
	}
	in.adding = more.Machines()
	return in.applyChange(ctx, nil, func(f setup.Fleet) error {
		more.Dir = f.Dir
		if err := more.Add(); err != nil || !needsKey {
			return err
		}
		if f.Dir == in.Folder.Dir {
			in.Note("writing %s, the key that encrypts stored secrets; keep a backup of it", f.SecretKeys().File())
		}
		return f.SecretKeys().Enable()
	})
}

// Move changes machines' addresses according to a map from old to new, and updates all other machines.
func (in Installer) Move(ctx context.Context, addresses map[string]string) error {
	_, err := in.applyChange(ctx, slices.Sorted(maps.Values(addresses)), func(f setup.Fleet) error {
		for from, to := range addresses {
			if err := setup.Move(f, from, to); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// applyChange edits the fleet folder, and applies the result to the machines. It tries the edit on a
// temporary copy first, so that a refused edit leaves the folder unchanged.
func (in Installer) applyChange(ctx context.Context, moved []string, change func(setup.Fleet) error) (machines []string, err error) {
	draft, discard, err := setup.Draft(in.Folder, change)
	defer discard()
	if err != nil {
		return nil, err
	}
	trial := in
	trial.Folder = draft
	p, err := trial.decide(ctx, draft.Machines(), func(f plan.Facts) plan.Plan {
		f.KeysFile = in.Folder.SecretKeys().File()
		return trial.applying(ctx, moved)(f)
	})
	discard()
	if err != nil {
		return nil, err
	}
	if p.Refusal != nil {
		return nil, p.Refusal
	}
	unlock, err := trial.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := change(in.Folder); err != nil {
		return nil, err
	}
	if in.Folder, err = setup.Open(in.Folder.Dir); err != nil {
		return nil, err
	}
	e := executor{in: in}
	return in.Folder.Machines(), e.runLocked(ctx, in.Folder.Machines(), in.applying(ctx, moved))
}

// Upgrade installs a new Forgeyard binary on the given machines. If a machine does not become ready, Upgrade restores its previous binary and stops.
func (in Installer) Upgrade(ctx context.Context, hosts []string, image []byte) error {
	e := executor{in: in, image: image}
	return e.carryOut(ctx, hosts, func(f plan.Facts) plan.Plan {
		request := plan.UpgradeRequest{Digest: setup.Digest(image), RestartKeepers: in.RestartKeepers}
		request.Supports, request.Active = observer{in}.features(ctx, f, image)
		return plan.Upgrade(f, request)
	})
}

// Renew issues and installs new certificates for machines. If admin is true, it also renews the admin certificate in the fleet's folder.
func (in Installer) Renew(ctx context.Context, hosts []string, admin bool) error {
	if _, err := in.Folder.Certificates().Admin(); err != nil && admin {
		return err
	}
	e := executor{in: in}
	return e.carryOut(ctx, hosts, func(f plan.Facts) plan.Plan {
		return plan.Renew(in.withoutAbsent(ctx, f, nil, "forgeyard fleet renew"), admin)
	})
}

// Remove takes a machine out of the fleet and uninstalls Forgeyard from it. If lost is true, the machine is not contacted.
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

// change runs a script that modifies the given machine.
func (in Installer) change(ctx context.Context, host string, script machine.Script, input io.Reader, args ...string) (string, error) {
	out, err := in.Machines.Run(ctx, host, script, input, args...)
	switch {
	case err == nil:
		return string(out), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case strings.Contains(err.Error(), "\n"):
		in.Show(err.Error())
		return "", errHost.Because("%s: %s failed; see the output above", host, script)
	}
	return "", errHost.Because("%s: %v", host, err)
}
