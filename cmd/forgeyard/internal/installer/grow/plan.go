// This file decides whether a fleet may grow, and what that takes.

package grow

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/survey"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

var errGrow = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-016", Message: "the fleet cannot grow",
	Hint: "correct that, and repeat the command",
}

// patroniName is the name of the cluster that a growth creates.
const patroniName = "forgeyard"

// facts holds what a growth observes before it starts.
type facts struct {
	Options
	Daemons  []string // Daemons lists the machines that the folder has as daemons.
	Listed   []string // Listed lists all machines of the folder.
	Progress setup.Growth

	IsLocal    bool // IsLocal reports that the daemon has its database on its own machine.
	Placement  setup.Placement
	Patroni    setup.Patroni // Patroni is the fleet's own, or else the one that an earlier attempt has begun.
	HasPatroni bool          // HasPatroni reports that it is the fleet's own.
	Authority  string        // Authority is the digest of its CA certificate.

	PresentStore string
	NoBucket     error // NoBucket says why the new bucket cannot be used.

	Surveyed []survey.Machine
	Replies  survey.Replies
}

// Plan is what a growth will do.
type Plan struct {
	Machines []string              `json:"machines"` // Machines lists all that will have a daemon.
	New      []string              `json:"new"`
	Packages map[string][]string   `json:"packages,omitempty"`
	Patroni  map[string]netip.Addr `json:"patroni,omitempty"`
	// Database and Store say where the fleet's own data goes. Each is empty if that stays.
	Database string   `json:"database,omitempty"`
	Store    string   `json:"store,omitempty"`
	Notes    []string `json:"notes,omitempty"`
	// Switched reports that an earlier attempt has copied the data, so that the growth cannot be given up.
	Switched bool `json:"switched,omitempty"`

	facts facts
	needs survey.Needs
}

func (p Plan) moves() bool { return p.Database+p.Store != "" }

func (f facts) all() []string {
	isDaemon := func(host string) bool { return slices.Contains(f.Daemons, host) }
	return slices.Concat(f.Daemons, slices.DeleteFunc(slices.Clone(f.Machines), isDaemon))
}

func (f facts) network() netip.Prefix { return cmp.Or(f.Private, f.Patroni.Network) }

// usesPatroni reports whether the fleet has Patroni, or will get it. A managed server wins over an earlier attempt.
func (f facts) usesPatroni() bool {
	return f.HasPatroni || f.Database.Admin == "" && f.network().IsValid()
}

func (f facts) newStore() string {
	if store := cmp.Or(f.Store, f.Progress.Store); store != f.PresentStore {
		return store
	}
	return ""
}

// checkChoices refuses flags that do not suit the fleet. It needs no machine.
func (f facts) checkChoices() error {
	count, isBucket := len(f.all()), strings.HasPrefix(f.PresentStore, "s3:")
	changesAttempt := f.Progress.Machines != nil && !slices.Equal(f.Progress.Machines, f.all()[1:]) ||
		f.Patroni.Name != "" && !f.HasPatroni && f.Database.Admin != ""
	switch {
	case changesAttempt:
		return errGrow.Because("an unfinished growth has other machines, or another database: %s",
			strings.Join(f.Progress.Machines, ", ")).
			Hinted("repeat that command, or give it up: forgeyard fleet grow --cancel")
	case count != 3 && count != 5:
		return errGrow.Because("the fleet would have %d machines with a daemon, but a quorum needs three or five "+
			"to survive the loss of one", count).Hinted("name two new machines")
	case f.HasPatroni && f.Database.Admin != "":
		return errGrow.Because("the fleet has Patroni already").Hinted("leave --postgres out")
	case f.IsLocal && !f.usesPatroni() && f.Database.Admin == "":
		return errGrow.Because("three machines need a PostgreSQL that survives the loss of one").
			Hinted("name their private network with --private, such as 10.0.0.0/24, to get Patroni; " +
				"or name a managed server with --postgres")
	case f.newStore() == "" && !isBucket && len(f.Daemons) == 1:
		return errGrow.Because("the artifact store is a folder of the server, which the other machines cannot read").
			Hinted("name an S3 bucket, as in --cas 's3://BUCKET/forgeyard?endpoint=HOST'")
	case f.newStore() != "" && !strings.HasPrefix(f.newStore(), "s3:"):
		return errGrow.Because("--cas must name an S3 bucket").Hinted("write 's3://BUCKET/forgeyard?endpoint=HOST'")
	}
	return nil
}

// needs returns what the machines must offer. The verdict has those that lack a private address.
func (f facts) needs() (n survey.Needs, v survey.Verdict) {
	n = survey.Needs{PostgreSQL: max(f.Placement.Version, f.Placement.Target.Version), Data: f.Placement.Bytes}
	if !f.usesPatroni() && f.Placement.Address != "" {
		n.Outside = []string{f.Placement.Address}
	}
	if !f.usesPatroni() && !f.Private.IsValid() {
		return n, v
	}
	n.Addresses, n.Network = map[string]netip.Addr{}, f.network()
	if f.usesPatroni() {
		n.Patroni, n.Authority = n.Addresses, f.Authority
	}
	for _, member := range f.Patroni.Hosts() {
		if f.HasPatroni && !slices.Contains(f.all(), member) {
			v.Refuse(member, "it is a member of Patroni, and has no daemon. Name it too; if it is lost, "+
				"see: forgeyard fleet replace --help")
		}
	}
	for _, m := range f.Surveyed {
		address, err := m.AddressIn(n.Network, f.Patroni.Machines[m.Host])
		switch {
		case m.Unreachable != "":
		case address.String() == services.LocalAddress:
			v.Refuse(m.Host, "its Patroni was restored without a private network. Attach it to one, take a backup, "+
				"and restore the fleet on a new machine with --private")
		case err != nil:
			v.Refuse(m.Host, err.Error())
		case slices.Contains(slices.Collect(maps.Values(n.Addresses)), address):
			v.Refuse(m.Host, fmt.Sprintf("another of the names has its private address %s too", address))
		}
		n.Addresses[m.Host] = address
	}
	return n, v
}

func decide(f facts) (p Plan, err error) {
	p = Plan{Machines: f.all(), New: f.all()[len(f.Daemons):], Store: f.newStore(), facts: f}
	if f.Progress.Copied {
		p.Database, p.Store, p.Switched = f.Progress.Database, f.Progress.Store, true
		return p, nil
	}
	if p.Database, err = f.newDatabase(); err != nil {
		return p, err
	}
	if p.moves() && len(f.Daemons) > 1 {
		return p, errGrow.Because("only a fleet with one daemon can move its database or its store").
			Hinted("leave --private, --postgres and --cas out; to move them, see: forgeyard fleet restore --help")
	}
	if f.NoBucket != nil {
		return p, f.NoBucket
	}
	var addresses survey.Verdict
	p.needs, addresses = f.needs()
	v := survey.Judge(f.Surveyed, p.needs, f.Replies)
	v.Problems = append(addresses.Problems, v.Problems...)
	p.Patroni, p.Notes, p.Packages = p.needs.Patroni, v.Notes, map[string][]string{}
	for _, m := range f.Surveyed {
		if slices.Contains(p.New, m.Host) {
			v.Refuse(m.Host, newcomerProblems(m, f.Surveyed[0], slices.Contains(f.Listed, m.Host))...)
		}
		if lacks := m.Lacks(p.needs); lacks != nil {
			p.Packages[m.Host] = lacks
		}
	}
	return p, v.Err()
}

// newDatabase describes the database into which the fleet's own moves, or returns "" if that stays.
func (f facts) newDatabase() (string, error) {
	target, version := f.Placement.Target, survey.PatroniVersion
	switch {
	case f.HasPatroni, f.Placement.IsThere, !f.usesPatroni() && f.Database.Admin == "":
		return "", nil
	case f.usesPatroni():
	case target.Local:
		return "", errGrow.Because("the other machines cannot reach %s", target.Server).
			Hinted("give --postgres the server's name in the network")
	default:
		version = target.Version
	}
	if version < f.Placement.Version {
		return "", errGrow.Because("the fleet's database is in PostgreSQL %d, and cannot move to the older %d",
			f.Placement.Version, version).Hinted("name a server of version %d or later", f.Placement.Version)
	}
	if f.usesPatroni() {
		return "Patroni", nil
	}
	return target.String(), checkTarget(target, f.Progress)
}

// checkTarget refuses a database that holds anything but this growth's own copy.
func checkTarget(t setup.Target, progress setup.Growth) error {
	if t.Foreign || t.Tables > 0 && t.String() != progress.Database {
		return errGrow.Because("the database %s is in use; nothing was changed", t).
			Hinted("name a new one with --database")
	}
	return nil
}

// newcomerProblems lists why a machine cannot get a daemon beside that of a member. One that the folder
// lists, as an agent or a host, may have Forgeyard already.
func newcomerProblems(m, member survey.Machine, isListed bool) []string {
	switch {
	case m.Unreachable != "" || member.Unreachable != "":
	case m.State.Image != "" && !isListed:
		return []string{"Forgeyard is installed there already, as " + cmp.Or(m.State.Owner, "part of another fleet") +
			"; name an empty machine"}
	case m.State.Platform != member.State.Platform:
		return []string{"it is " + m.State.Platform + ", but the fleet's binary is for " + member.State.Platform}
	}
	return nil
}
