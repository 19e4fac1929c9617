// This file makes the Patroni that the scripts of recipe patroni have installed the fleet's own.

package grow

import (
	"context"
	"net/netip"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pgcert"
)

var errAdopt = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-018", Message: "the Patroni folder cannot be adopted",
	Hint: "name the folder that installed this fleet's Patroni",
}

// Adoption describes the cluster of a recipe's folder.
type Adoption struct {
	Name      string
	Addresses []netip.Addr
	Secrets   setup.PatroniSecrets
}

// Adopt puts a cluster's settings and secrets into the fleet's folder, and lets its application's role create
// databases. It restarts nothing.
func (c Command) Adopt(ctx context.Context, a Adoption) error {
	lock := c.Fleet.Lock
	c.Fleet = c.Fleet.Locked()
	return operation.Operation[setup.Patroni, setup.Patroni]{
		Lock:    lock,
		Observe: func(ctx context.Context) (setup.Patroni, error) { return c.describe(ctx, a) },
		Plan:    func(p setup.Patroni) (setup.Patroni, error) { return p, nil },
		Steps: func(p setup.Patroni) []operation.Step {
			_, isAdopted := c.Fleet.Folder.Patroni()
			var steps operation.Steps
			steps.AddIf(!isAdopted, "record-patroni", "", func(context.Context) error {
				if err := p.SaveSecrets(a.Secrets); err != nil {
					return err
				}
				return p.SetMachines(p.Machines)
			})
			steps.Add("update-patroni", "", c.UpdatePatroni)
			steps.Add("create-logins", "", patroni.Cluster{Fleet: c.Fleet, Patroni: p}.CreateLogins)
			return steps
		},
	}.Run(ctx)
}

// describe finds the cluster's machines among the fleet's, and reads what the user has changed there.
func (c Command) describe(ctx context.Context, a Adoption) (setup.Patroni, error) {
	ca, err := pgcert.ParseAuthority([]byte(a.Secrets.Authority))
	if err != nil {
		return setup.Patroni{}, errAdopt.Because("its secrets/authority.pem is damaged: %v", err)
	}
	folder, authority := c.Fleet.Folder, setup.Digest(ca.CertificatePEM())
	if p, exists := folder.Patroni(); exists {
		own, err := survey.AuthorityOf(p)
		if err == nil && own != authority {
			err = errAdopt.Because("the fleet has another Patroni already, in %s", p.File())
		}
		return p, err
	}
	if err := c.checkFolder(ctx, folder.Hosts); err != nil {
		return setup.Patroni{}, err
	}
	p := setup.NewPatroni(folder.Dir, a.Name, netip.Prefix{})
	p.Machines = map[string]netip.Addr{}
	machines := survey.Look(ctx, c.Fleet, folder.Machines())
	for _, address := range a.Addresses {
		i := slices.IndexFunc(machines, func(m survey.Machine) bool { return slices.Contains(m.Addresses, address) })
		switch {
		case ctx.Err() != nil:
			return p, ctx.Err()
		case i < 0:
			return p, errAdopt.Because("no machine of the fleet that answers has the address %s", address).
				Hinted("switch all machines on, and name the folder that installed this fleet's Patroni")
		case machines[i].Authority != authority:
			return p, errAdopt.Because("%s has no Patroni from this folder", machines[i].Host)
		}
		p.Machines[machines[i].Host] = address
	}
	return patroni.Cluster{Fleet: c.Fleet, Patroni: p}.ReadSettings(ctx, a.Secrets)
}
