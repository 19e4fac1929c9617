// This file decides whether a lost machine may be replaced, and what its successor needs.

package grow

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	fleetplan "github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

var errReplace = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-017", Message: "the machine cannot be replaced",
}

// loss holds the facts about a lost machine, its successor, and the rest of the fleet.
type loss struct {
	// Record is that of an earlier attempt if IsBegun is set, and otherwise what the fleet has now.
	Record  setup.Replacement
	IsBegun bool
	// IsNewcomer reports that no earlier attempt has accepted the successor.
	IsNewcomer bool
	Listed     []string // Listed lists the folder's machines.
	// ListenAddress is the private address that fleet.yaml gives the lost machine.
	ListenAddress netip.Addr

	// Homeless lists the environments whose home is the lost machine, unless an earlier attempt has removed it.
	Homeless []service.Environment
	Now      time.Time

	Answers         []string // Answers lists the parts of the lost machine that still answer.
	Voters, Healthy int      // Healthy counts the voters on the other machines that answer.

	Patroni    setup.Patroni
	HasPrimary bool
	Authority  string
	Placement  setup.Placement

	Surveyed []survey.Machine // The successor is the last one.
	Replies  survey.Replies
}

// Succession is what a replacement will do.
type Succession struct {
	Lost      string     `json:"lost"`
	Successor string     `json:"successor"`
	Address   netip.Addr `json:"patroni_address,omitzero"`
	Labels    []string   `json:"labels,omitempty"`
	Packages  []string   `json:"packages,omitempty"`
	Notes     []string   `json:"notes,omitempty"`
	// Data says what happens to the volumes that were on the lost machine, or in a result, what has happened.
	Data []string `json:"data,omitempty"`

	loss  loss
	needs survey.Needs
}

// resume combines the wanted replacement with the record of an earlier one, which may be empty.
func (l *loss) resume(earlier, wanted setup.Replacement) error {
	isListed := func(host string) bool { return slices.Contains(l.Listed, host) }
	isAdded := earlier.Removed && isListed(earlier.Successor)
	l.Record, l.IsNewcomer = wanted, true
	switch {
	case earlier.Lost == "":
	case !earlier.Removed && isListed(earlier.Lost):
		// That machine may have come back, so the record binds nobody. But a removal may have deleted some facts.
		if earlier.Lost == wanted.Lost {
			l.Record.Roles, l.Record.Labels, l.Record.Homes = earlier.Roles, earlier.Labels, earlier.Homes
		}
	case earlier.Lost == wanted.Lost && earlier.Successor == wanted.Successor:
		l.Record, l.IsBegun, l.IsNewcomer = earlier, true, false
	case earlier.Lost == wanted.Lost && !isAdded:
		l.Record, l.IsBegun = earlier, true
		l.Record.Successor, l.Record.Abandoned = wanted.Successor, append(earlier.Abandoned, earlier.Successor)
	case earlier.Successor == wanted.Lost && isAdded:
		l.Record.Labels, l.Record.Homes = earlier.Labels, earlier.Homes
	default:
		return errReplace.Because("the replacement of %s by %s is unfinished", earlier.Lost, earlier.Successor).
			Hinted("finish it: forgeyard fleet replace %s %s", earlier.Lost, earlier.Successor)
	}
	return nil
}

func (l loss) successor() survey.Machine { return l.Surveyed[len(l.Surveyed)-1] }

// memberAddress returns the address that the lost machine, or its successor, has in Patroni.
func (l loss) memberAddress() netip.Addr {
	return cmp.Or(l.Record.Address, l.Patroni.Machines[l.Record.Lost])
}

func (l loss) needs() (n survey.Needs, v survey.Verdict) {
	n = survey.Needs{PostgreSQL: l.Placement.Version, Data: l.Placement.Bytes}
	if l.Patroni.Name == "" && l.Placement.Address != "" && slices.Contains(l.Record.Roles, setup.Daemon) {
		n.Outside = []string{l.Placement.Address}
	}
	m := l.successor()
	if l.ListenAddress.IsValid() && m.Unreachable == "" && !slices.Contains(m.Addresses, l.ListenAddress) {
		v.Refuse(m.Host, "it lacks "+l.ListenAddress.String()+"; correct private_addresses in fleet.yaml")
	}
	if !l.memberAddress().IsValid() {
		return n, v
	}
	n.Patroni, n.Network, n.Authority = maps.Clone(l.Patroni.Machines), l.Patroni.Network, l.Authority
	for _, host := range append([]string{l.Record.Lost, m.Host}, l.Record.Abandoned...) {
		delete(n.Patroni, host)
	}
	address, err := m.AddressIn(n.Network, l.memberAddress())
	switch {
	case m.Unreachable != "":
	case err != nil:
		v.Refuse(m.Host, err.Error())
	case slices.Contains(slices.Collect(maps.Values(n.Patroni)), address):
		v.Refuse(m.Host, fmt.Sprintf("another machine has its private address %s", address))
	}
	n.Patroni[m.Host] = address
	if l.Record.SharesAddress {
		n.Addresses = map[string]netip.Addr{m.Host: address}
	}
	return n, v
}

// check refuses a replacement that could split the fleet, or that the others cannot carry out.
func (l loss) check() error {
	lost, successor := l.Record.Lost, l.Record.Successor
	switch {
	case !l.IsBegun && !slices.Contains(l.Listed, lost) && !l.memberAddress().IsValid():
		return errReplace.Because("the fleet has no machine %q; it has %s", lost, strings.Join(l.Listed, ", ")).
			Hinted("name it as fleet.yaml does")
	case l.IsNewcomer && successor != lost && slices.Contains(l.Listed, successor):
		return errReplace.Because("%s is a machine of the fleet already", successor).Hinted("name an empty machine")
	case l.Answers != nil:
		return errReplace.Because("%s still answers (%s); nothing was changed", lost, strings.Join(l.Answers, ", ")).
			Hinted("switch it off permanently, wait a minute, and repeat the command")
	case 2*l.Healthy <= l.Voters:
		return errReplace.Because("the other daemons have no quorum; nothing was changed").
			Hinted("start them; %s", fleetplan.RecoveryAdvice)
	case l.memberAddress().IsValid() && !l.HasPrimary:
		return errReplace.Because("the other machines have no primary of PostgreSQL; nothing was changed").
			Hinted("wait a minute for the failover; if none comes, see there: sudo journalctl -u etcd -u patroni")
	}
	return nil
}

func decideSuccession(l loss) (Succession, error) {
	s := Succession{Lost: l.Record.Lost, Successor: l.Record.Successor, Labels: l.Record.Labels, loss: l}
	var addresses survey.Verdict
	s.needs, addresses = l.needs()
	v := survey.Judge(l.Surveyed, s.needs, l.Replies)
	v.Problems = append(addresses.Problems, v.Problems...)
	v.Refuse(s.Successor, newcomerProblems(l.successor(), l.Surveyed[0], l.Record.Removed && !l.IsNewcomer)...)
	s.Address, s.Packages, s.Notes = s.needs.Patroni[s.Successor], l.successor().Lacks(s.needs), v.Notes
	for _, e := range l.Homeless {
		s.Data = append(s.Data, describeFate(e, l.Now))
	}
	if l.Homeless == nil && l.Record.Homes != nil {
		s.Data = []string{"these get their newest snapshot, or empty volumes if they have no backup, " +
			"unless they run again already: " + strings.Join(l.Record.Homes, ", ")}
	}
	return s, v.Err()
}
