// This file decides whether one machine fits its part in the fleet.

package survey

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	patroniSystem = "debian 13"
	// PatroniVersion is the major version of the PostgreSQL that Patroni runs.
	PatroniVersion = 17
	clientPackage  = "postgresql-client"

	// leastMemory admits a machine that is sold with 2 GB.
	leastMemory = 1750 << 20
	// leastDisk covers the 5 GB of WAL that are kept for an absent machine, the packages, and the usual WAL.
	leastDisk = 7 << 30
)

var patroniPackages = []string{
	"postgresql-17", "locales", "patroni", "python3-etcd", "etcd-server", "etcd-client", "haproxy",
}

// Needs says what a fleet needs of its machines.
type Needs struct {
	// Patroni maps each machine that runs Patroni to its private address.
	Patroni map[string]netip.Addr
	// Addresses maps hosts to the private addresses at which the other hosts and all containers reach their services.
	Addresses map[string]netip.Addr
	Network   netip.Prefix // Network is the source that the rules for private addresses admit, if it is known.
	// Authority is the digest of the CA certificate of the fleet's own Patroni, which a machine may have already.
	Authority string
	// PostgreSQL is the major version of the server that has the fleet's database.
	PostgreSQL int
	// Data is the size of the fleet's own database.
	Data int64
	// stored is the size of all databases in the fleet's Patroni, which a new member copies. Judge sets it.
	stored int64
	// Outside lists what each machine must reach, such as a managed PostgreSQL, as HOST:PORT.
	Outside []string
}

// AddressIn returns the machine's address in a private network. It prefers the address that the machine had before.
func (m Machine) AddressIn(network netip.Prefix, before netip.Addr) (netip.Addr, error) {
	if slices.Contains(m.Addresses, before) {
		return before, nil
	}
	isOwn := func(a netip.Addr) bool { return a.IsLoopback() || a.String() == services.LocalAddress }
	all := slices.DeleteFunc(slices.Clone(m.Addresses), isOwn)
	found := slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool { return !network.Contains(a) })
	has := cmp.Or(installer.JoinAddresses(all, ", "), "no IPv4 address")
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return netip.Addr{}, fmt.Errorf("it has several addresses in %s (%s); name a narrower network", network, has)
	case network.IsValid():
		return netip.Addr{}, fmt.Errorf("it has no address in the private network %s, only %s; "+
			"attach it to that network", network, has)
	}
	return netip.Addr{}, fmt.Errorf("it needs the private address %s of its predecessor, but has %s", before, has)
}

// problems lists why the machine does not fit.
func (m Machine) problems(n Needs) (problems []string) {
	if m.Unreachable != "" {
		return []string{"it cannot be reached with ssh, as root or with sudo without a password: " + m.Unreachable}
	}
	if isEmpty := m.State.Image == ""; isEmpty {
		problems = m.takenPorts(publicPorts)
	}
	if _, isMember := n.Patroni[m.Host]; isMember {
		return append(problems, m.patroniProblems(n)...)
	}
	if offered := max(m.Dumper, majorOf(m.Offered[clientPackage])); offered > 0 && offered < n.PostgreSQL {
		problems = append(problems, fmt.Sprintf("its pg_dump %d cannot back up PostgreSQL %d; "+
			"install postgresql-client-%[2]d there, from PostgreSQL's own repository", offered, n.PostgreSQL))
	}
	return problems
}

func (m Machine) patroniProblems(n Needs) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	// Patroni 3 reads synchronous_mode: quorum as off, so that a failover would lose acknowledged rows.
	version := cmp.Or(m.Installed["patroni"], m.Offered["patroni"])
	isOurs := m.Authority != "" && m.Authority == n.Authority
	switch {
	case !isOurs && m.System != patroniSystem:
		add("it has %s, but Patroni needs Debian 13; use such machines, or a managed PostgreSQL with --postgres",
			cmp.Or(m.SystemName, "an unknown system"))
		return problems
	case version != "" && majorOf(version) < 4:
		add("it has Patroni %s, whose failover would lose acknowledged rows; remove any hold or pin of it, "+
			"and run there: sudo apt-get install patroni", version)
	}
	if isOurs {
		return problems
	}
	switch {
	case m.HasPatroni:
		add("it has another Patroni, in /etc/patroni/config.yml. If a growth that was given up has left " +
			"that, reinstall the machine. If it is from this fleet's recipe, " +
			"see: forgeyard fleet adopt --help")
	case m.HasEtcd:
		add("its etcd is already in use")
	case m.Leftovers != nil:
		add("it has the data of another cluster, with which Patroni would not start; move it away: %s",
			strings.Join(m.Leftovers, ", "))
	default:
		problems = append(problems, m.takenPorts(patroniPorts)...)
	}
	if isEmpty := m.State.Image == ""; isEmpty && m.Databases != nil {
		add("its PostgreSQL is already in use, for %s; name an empty machine", strings.Join(m.Databases, ", "))
	}
	if m.Memory < leastMemory {
		add("it has %d MiB of memory, but PostgreSQL, etcd and the daemon need a machine with 2 GB", m.Memory>>20)
	}
	if needed := leastDisk + max(2*n.Data, n.stored); m.Disk < needed {
		add("it has %.1f GiB free for /var/lib/postgresql, but needs %.1f GiB, of which 5 keep the changes "+
			"that an absent machine misses", float64(m.Disk)/(1<<30), float64(needed)/(1<<30))
	}
	return problems
}

func (m Machine) takenPorts(ports []port) (problems []string) {
	for _, p := range ports {
		// The etcd that Debian's package starts is replaced, unless HasEtcd says that it is in use.
		i := slices.IndexFunc(m.Listeners, func(l Listener) bool { return p.is(l) && l.Program != "etcd" })
		if i >= 0 {
			program := cmp.Or(m.Listeners[i].Program, "another program")
			problems = append(problems, fmt.Sprintf("its %s is in use by %s", p, program))
		}
	}
	return problems
}

// Lacks lists the packages that the machine lacks for its part.
func (m Machine) Lacks(n Needs) (packages []string) {
	if !m.has("podman") && !m.has("docker") {
		packages = append(packages, "podman")
	}
	packages = append(packages, slices.DeleteFunc([]string{"restic", "sqlite3"}, m.has)...)
	if _, isMember := n.Patroni[m.Host]; isMember {
		isInstalled := func(name string) bool { return m.Installed[name] != "" }
		return append(packages, slices.DeleteFunc(slices.Clone(patroniPackages), isInstalled)...)
	}
	if m.Dumper == 0 || m.Dumper < n.PostgreSQL {
		packages = append(packages, clientPackage)
	}
	return packages
}

// Install installs the packages that a machine lacks. It then checks the machine again, because a new one may not
// have known their versions.
func Install(ctx context.Context, fleet installer.Fleet, m Machine, n Needs) error {
	packages := m.Lacks(n)
	if packages == nil {
		return nil
	}
	fleet.Note("%s: installing %s", m.Host, strings.Join(packages, ", "))
	if _, err := fleet.Change(ctx, m.Host, machine.Packages, nil, packages...); err != nil {
		return err
	}
	var v Verdict
	v.Refuse(m.Host, Look(ctx, fleet, []string{m.Host})[0].problems(n)...)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return v.Err()
}

// AuthorityOf returns the value of Needs.Authority for a cluster.
func AuthorityOf(p setup.Patroni) (string, error) {
	certificate, err := p.AuthorityCertificate()
	return setup.Digest(certificate), err
}
