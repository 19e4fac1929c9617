// This file gives the hosts of a grown fleet their private addresses. With those, they reach each other's services,
// and pass visitors to each other.

package grow

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/spread"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// addressWithin is how long a keeper may take to report its new address.
const addressWithin = 30 * time.Second

// unaddressed returns those of the addresses whose hosts lack a private address so far.
func unaddressed(folder setup.Fleet, addresses map[string]netip.Addr) map[string]netip.Addr {
	lacking := maps.Clone(addresses)
	maps.DeleteFunc(lacking, func(host string, _ netip.Addr) bool {
		return !slices.Contains(folder.DeployHosts, host) || !folder.LacksPrivateAddress(host)
	})
	return lacking
}

// giveAddresses restarts no keeper. The coordinator restarts the applications whose used environments have moved.
func (c *Command) giveAddresses(ctx context.Context, addresses map[string]netip.Addr) error {
	addresses = unaddressed(c.Fleet.Folder, addresses)
	if len(addresses) == 0 {
		return nil
	}
	c.Fleet.Note("giving the hosts their private addresses")
	give := func(f setup.Fleet) error { return f.GivePrivateAddresses(addresses) }
	if err := c.machines().Amend(ctx, give); err != nil {
		return err
	}
	if err := c.reopen(); err != nil {
		return err
	}
	return envops.Until(ctx, addressWithin, time.Second, func() (final bool, err error) {
		for host := range addresses {
			link, err := c.Fleet.Link(ctx, c.Fleet.HostName(host))
			if err != nil {
				return false, err
			}
			if spread.HasLocalAddress(link) {
				return false, errors.New(host + " has not reported its private address")
			}
		}
		return true, nil
	})
}

// CompleteAddresses gives each member of Patroni that is a host without a private address the one that it has there.
// While a firewall would block such an address, it changes nothing, and names the missing rules.
func (c *Command) CompleteAddresses(ctx context.Context) error {
	p, _ := c.Fleet.Folder.Patroni()
	needs := survey.Needs{Patroni: p.Machines, Network: p.Network, Addresses: unaddressed(c.Fleet.Folder, p.Machines)}
	if len(p.Machines) < 2 || len(needs.Addresses) == 0 {
		return nil
	}
	isReady := true
	for _, m := range survey.Look(ctx, c.Fleet, slices.Sorted(maps.Keys(needs.Addresses))) {
		rules := m.ServiceRules(needs)
		isReady = isReady && rules == nil && m.Unreachable == ""
		if rules != nil {
			c.Fleet.Note("note: the hosts get private addresses once ufw admits them; repeat the command after you "+
				"have run this on %s: %s", m.Host, strings.Join(rules, " && "))
		}
	}
	if !isReady {
		return ctx.Err()
	}
	if err := c.giveAddresses(ctx, needs.Addresses); err != nil {
		return err
	}
	c.Fleet.Note("an application that stays beside its Redis can now run on all hosts; add home: false to its file")
	return nil
}
