// Package apply brings machines to what the fleet's folder describes. It installs, upgrades, renews and removes them.
// It records no progress, because the state of the machines shows which steps remain.
package apply

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Command changes the machines of one fleet.
type Command struct {
	Fleet    installer.Fleet
	Database Database
	Options
	// Restoring is the ticket for the first start of a restored cluster (see setup.Tickets).
	Restoring *firststart.Restoring

	adding []string // adding lists the machines that this command adds as a daemon, agent or host.
}

// Options are the operator's choices.
type Options struct {
	JobWait   time.Duration // JobWait is how long an agent's jobs may run before it is restarted.
	Overwrite bool          // Overwrite lets the folder's files replace files that were edited on a machine.
	// RestartKeepers lets an upgrade restart a keeper if the keeper cannot switch to the new binary in place, or if its flags have changed.
	RestartKeepers bool
	// Confirm is asked before a plan that cannot be undone. If it is nil, such a plan runs.
	Confirm func(warning string) error
}

// Plan returns what Apply would do.
func (c Command) Plan(ctx context.Context, hosts []string) (plan.Plan, error) {
	return c.operation(c.applying(hosts, nil)).Decide(ctx)
}

// applying returns the request of `fleet apply`. For `fleet move`, moved lists the new addresses.
func (c Command) applying(hosts, moved []string) request {
	r := request{hosts: hosts, plan: func(f plan.Facts) plan.Plan { return plan.Apply(f, c.Overwrite) }}
	if moved != nil {
		r.plan = func(f plan.Facts) plan.Plan { return plan.Move(f, moved, c.Overwrite) }
	}
	r.observe = func(ctx context.Context, f *plan.Facts) {
		if c.Restoring == nil && !slices.ContainsFunc(f.Daemons, func(m plan.Machine) bool { return m.State.Member }) {
			// Test access to the bucket only while no daemon has joined the cluster. Once one has, doctor performs a more reliable check.
			f.Notes = slices.Concat(f.Notes, installer.DaemonsAccess(c.Fleet.Folder).Warnings(ctx))
		}
		if moved == nil && c.Restoring == nil {
			*f = c.Fleet.WithoutAbsent(ctx, *f, c.adding, "forgeyard fleet apply")
		}
		f.Admissions, f.NoAdmissions = c.admissions(ctx, *f)
		if addsDaemon := f.Admissions != nil; addsDaemon {
			f.Notes = append(f.Notes, c.Database.ConnectionNotes(ctx, c.Fleet.Folder)...)
		}
	}
	return r
}

// Apply brings machines up to date, and stops at the first one that fails.
func (c Command) Apply(ctx context.Context, hosts []string) error {
	return c.run(ctx, c.applying(hosts, nil))
}

// ApplyAll adds the machines in `more` to the fleet folder, and applies the folder to every machine. It returns the names of all
// machines. If the folder is from an earlier Forgeyard version and has no encryption key for stored secrets, ApplyAll also creates one.
func (c Command) ApplyAll(ctx context.Context, more setup.Fleet) ([]string, error) {
	needsKey := c.needsFirstKey(ctx)
	if !needsKey && len(more.Machines()) == 0 {
		return c.Fleet.Folder.Machines(), c.Apply(ctx, c.Fleet.Folder.Machines())
	}
	c.adding = more.Machines()
	return c.applyChange(ctx, nil, func(f setup.Fleet) error {
		more.Dir = f.Dir
		if err := more.Add(); err != nil || !needsKey {
			return err
		}
		if f.Dir == c.Fleet.Folder.Dir {
			c.Fleet.Note("writing %s, the key that encrypts stored secrets; keep a backup of it", f.SecretKeys().File())
		}
		return f.SecretKeys().Enable()
	})
}

// Amend edits the fleet folder, and applies the result to every machine.
func (c Command) Amend(ctx context.Context, change func(setup.Fleet) error) error {
	_, err := c.applyChange(ctx, nil, change)
	return err
}

// Move changes machines' addresses according to a map from old to new, and updates all other machines.
func (c Command) Move(ctx context.Context, addresses map[string]string) error {
	_, err := c.applyChange(ctx, slices.Sorted(maps.Values(addresses)), func(f setup.Fleet) error {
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
func (c Command) applyChange(ctx context.Context, moved []string, change func(setup.Fleet) error) (machines []string, err error) {
	draft, discard, err := setup.Draft(c.Fleet.Folder, change)
	defer discard()
	if err != nil {
		return nil, err
	}
	trial := c
	trial.Fleet.Folder = draft
	r := trial.applying(draft.Machines(), moved)
	decide := r.plan
	r.plan = func(f plan.Facts) plan.Plan {
		f.KeysFile = c.Fleet.Folder.SecretKeys().File()
		return decide(f)
	}
	p, err := trial.operation(r).Decide(ctx)
	discard()
	if err != nil {
		return nil, err
	}
	if p.Refusal != nil {
		return nil, p.Refusal
	}
	unlock, err := trial.Fleet.Lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := change(c.Fleet.Folder); err != nil {
		return nil, err
	}
	if c.Fleet.Folder, err = setup.Open(c.Fleet.Folder.Dir); err != nil {
		return nil, err
	}
	return c.Fleet.Folder.Machines(), c.operation(c.applying(c.Fleet.Folder.Machines(), moved)).Run(ctx)
}

// Upgrade installs a new Forgeyard binary on the given machines. If a machine does not become ready, Upgrade restores its previous binary and stops.
func (c Command) Upgrade(ctx context.Context, hosts []string, image []byte) error {
	upgrade := plan.UpgradeRequest{Digest: setup.Digest(image), RestartKeepers: c.RestartKeepers}
	return c.run(ctx, request{
		hosts: hosts, image: image,
		observe: func(ctx context.Context, f *plan.Facts) {
			upgrade.Supports, upgrade.Active = c.features(ctx, *f, image)
		},
		plan: func(f plan.Facts) plan.Plan { return plan.Upgrade(f, upgrade) },
	})
}

// Renew issues and installs new certificates for machines. If admin is true, it also renews the admin certificate in the fleet's folder.
func (c Command) Renew(ctx context.Context, hosts []string, admin bool) error {
	if _, err := c.Fleet.Folder.Certificates().Admin(); err != nil && admin {
		return err
	}
	return c.run(ctx, request{
		hosts: hosts,
		observe: func(ctx context.Context, f *plan.Facts) {
			*f = c.Fleet.WithoutAbsent(ctx, *f, nil, "forgeyard fleet renew")
		},
		plan: func(f plan.Facts) plan.Plan { return plan.Renew(f, admin) },
	})
}

// Remove takes a machine out of the fleet and uninstalls Forgeyard from it. If lost is true, the machine is not contacted.
func (c Command) Remove(ctx context.Context, host string, lost bool) error {
	c.Fleet.Folder.Hosts = slices.DeleteFunc(slices.Clone(c.Fleet.Folder.Hosts), func(other string) bool { return other == host })
	removal, err := c.removal(ctx, host, lost)
	if err != nil {
		return err
	}
	return c.run(ctx, request{plan: func(f plan.Facts) plan.Plan { return plan.Remove(f, removal) }})
}

// RemoveAll uninstalls every machine. The database, the artifact store and the folder stay.
func (c Command) RemoveAll(ctx context.Context) error {
	var unreachable []string
	err := c.run(ctx, request{hosts: c.Fleet.Folder.Machines(), plan: func(f plan.Facts) (p plan.Plan) {
		p, unreachable = plan.RemoveAll(f)
		return p
	}})
	if err == nil && unreachable != nil {
		return installer.ErrHost.Because("%s", strings.Join(unreachable, "; "))
	}
	return err
}

// RecordEdit gives the folder a new version, so that an older copy cannot undo a change that the machines' own
// files do not show. Its caller holds the fleet's lock.
func (c Command) RecordEdit(ctx context.Context) error {
	edited := func(plan.Facts) plan.Plan { return plan.Plan{Steps: []plan.Step{{Kind: plan.Edited}}} }
	return c.operation(request{plan: edited}).Run(ctx)
}

func (c Command) tickets() setup.Tickets {
	tickets := c.Fleet.Folder.Tickets()
	tickets.Restoring = c.Restoring
	return tickets
}

// SwitchDaemons returns the operation that switches all daemons off or on. Its caller holds the fleet's lock.
func SwitchDaemons(fleet installer.Fleet, kind plan.Kind) operation.Operation[plan.Facts, plan.Plan] {
	return Command{Fleet: fleet}.operation(request{plan: func(f plan.Facts) plan.Plan { return plan.SwitchDaemons(f, kind) }})
}
