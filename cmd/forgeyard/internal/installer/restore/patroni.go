// This file brings back the Patroni of a fleet that has one, before the fleet's database is loaded into it.

package restore

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// usesPatroni reports whether the restore loads the database into the fleet's own Patroni. That is so unless the
// operator names another server. This machine's PostgreSQL counts as none, because the applications need Patroni.
func (r *Restore) usesPatroni() bool {
	_, exists := r.fleet.Folder.Patroni()
	return exists && !r.namesServer
}

// logIntoPatroni makes Patroni's superuser the administrator of the restore.
func (r *Restore) logIntoPatroni() (err error) {
	p, _ := r.fleet.Folder.Patroni()
	r.opts.Database.Admin, err = p.AdminURL()
	return err
}

// surveyPatroni checks the machines that will run Patroni, and records their private addresses in the folder.
func (r *Restore) surveyPatroni(ctx context.Context) (machines []survey.Machine, n survey.Needs, err error) {
	p, _ := r.fleet.Folder.Patroni()
	if n.Authority, err = survey.AuthorityOf(p); err != nil {
		return nil, n, err
	}
	hasLeft := func(host string) bool { return !slices.Contains(r.fleet.Folder.Machines(), host) }
	hosts := slices.DeleteFunc(p.Hosts(), hasLeft)
	if len(hosts) == 0 {
		hosts = r.fleet.Folder.Hosts
	}
	p.Network = cmp.Or(r.opts.Private, p.Network)
	n.Network, n.Patroni, n.Addresses = p.Network, map[string]netip.Addr{}, map[string]netip.Addr{}
	machines = survey.Look(ctx, r.fleet, hosts)
	var addresses survey.Verdict
	for _, m := range machines {
		address, err := m.AddressIn(p.Network, p.Machines[m.Host])
		switch {
		case err == nil, m.Unreachable != "":
		case len(machines) == 1: // A single machine needs no network.
			address = netip.MustParseAddr(services.LocalAddress)
		default:
			addresses.Refuse(m.Host, err.Error()+", or name another network with --private")
		}
		n.Patroni[m.Host] = address
		if r.fleet.Folder.SharesPatroniAddress(m.Host) && address.String() != services.LocalAddress {
			n.Addresses[m.Host] = address
		}
	}
	v := survey.Judge(machines, n, survey.Knock(ctx, r.fleet, machines, n))
	v.Problems = append(addresses.Problems, v.Problems...)
	if ctx.Err() != nil {
		return nil, n, ctx.Err()
	}
	if err := v.Err(); err != nil {
		return nil, n, err
	}
	if err := p.SetMachines(n.Patroni); err != nil {
		return nil, n, err
	}
	return machines, n, r.logIntoPatroni()
}

func (r *Restore) cluster() patroni.Cluster {
	p, _ := r.fleet.Folder.Patroni()
	return patroni.Cluster{Fleet: r.fleet, Patroni: p}
}

// inspectPatroni reports whether Patroni has survived, so that its database can be inspected like any other.
func (r *Restore) inspectPatroni(ctx context.Context, s *Summary) (survives bool, err error) {
	_, needs, err := r.surveyPatroni(ctx)
	if err != nil {
		return false, err
	}
	c := r.cluster()
	if c.View(ctx, c.Patroni.Hosts()).Primary() != "" {
		return true, nil
	}
	s.Database = "a new Patroni"
	if len(needs.Patroni) == 1 {
		s.Notes = append(s.Notes, "PostgreSQL has no standby on one machine")
	}
	if c.Patroni.Addresses()[0] == services.LocalAddress {
		s.Notes = append(s.Notes, "the machine is in no private network that the fleet knows, so the fleet "+
			"cannot grow again; to prevent that, attach it to one, and name that with --private")
	}
	return false, c.CheckFounding(ctx)
}

// installPatroni creates the cluster with the applications' roles, and points the folder at it.
func (r *Restore) installPatroni(ctx context.Context) error {
	machines, needs, err := r.surveyPatroni(ctx)
	if err != nil {
		return err
	}
	for _, m := range machines {
		if err := survey.Install(ctx, r.fleet, m, needs); err != nil {
			return err
		}
	}
	r.fleet.Note("starting etcd and Patroni")
	if err := r.cluster().Found(ctx); err != nil {
		return err
	}
	if err := r.cluster().CreateLogins(ctx); err != nil {
		return err
	}
	if err := r.database.Redirect(ctx, r.opts.Database, r.dir, r.acceptAgain); err != nil {
		return err
	}
	return r.reopen(r.dir)
}

// forgetPatroni removes Patroni from a folder whose database goes to another server.
func forgetPatroni(folder setup.Fleet, s *Summary) error {
	if _, exists := folder.Patroni(); !exists {
		return nil
	}
	s.Notes = append(s.Notes, "Patroni is not installed again, so its applications need new URLs; "+
		"to get it back, leave --postgres out")
	return folder.DropPatroni()
}
