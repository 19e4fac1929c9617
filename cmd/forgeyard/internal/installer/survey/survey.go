// Package survey decides whether machines can join a fleet, before any of them is changed. It looks at their
// systems, their room and the ports between them, and installs the packages that they lack.
package survey

import (
	"context"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Machine holds the facts about one machine.
type Machine struct {
	Host        string
	Unreachable string // Unreachable is the error that has prevented the survey, if any.
	State       machine.State

	System, SystemName string // System is such as "debian 13".
	Memory, Disk       int64  // Disk is the free space for PostgreSQL. Both are bytes.
	Stored             int64  // Stored is the size of the databases in its Patroni.
	Addresses          []netip.Addr
	Listeners          []Listener

	Installed, Offered map[string]string // These map packages to versions, and are empty without apt.
	Programs           []string
	Dumper             int // Dumper is the major version of the newest pg_dump, or 0.

	Databases  []string // Databases lists what users keep in the PostgreSQL of Debian's package.
	Leftovers  []string // Leftovers lists the data folders of any Patroni or etcd.
	HasPatroni bool
	HasEtcd    bool
	Authority  string // Authority is the digest of the CA certificate of the machine's Patroni.

	Ufw        []string // Ufw has the policies and the user's rules. It is nil unless ufw is active.
	UsesDocker bool
}

// Listener is a port that is in use.
type Listener struct {
	Protocol, Address string
	Port              int
	Program           string
}

// Look surveys machines at the same time.
func Look(ctx context.Context, fleet installer.Fleet, hosts []string) []Machine {
	found := make([]Machine, len(hosts))
	var looks tasks.Children
	for i, host := range hosts {
		looks.Go(func() {
			asked := append([]string{clientPackage}, patroniPackages...)
			out, err := fleet.Machines.Run(ctx, host, machine.Survey, nil, asked...)
			m := parse(host, out)
			if err == nil {
				m.State, err = fleet.Machines.Inspect(ctx, host, nil)
			}
			if err != nil {
				m.Unreachable = strings.Join(strings.Fields(err.Error()), " ")
			}
			found[i] = m
		})
	}
	looks.Wait()
	return found
}

// parse reads the output of survey.sh, and skips whatever else a login prints.
func parse(host string, out []byte) Machine {
	m := Machine{Host: host, Installed: map[string]string{}, Offered: map[string]string{}}
	for line := range strings.Lines(string(out)) {
		fact, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		first, second, _ := strings.Cut(rest, " ")
		kibibytes, _ := strconv.ParseInt(rest, 10, 64) // Most facts are no numbers.
		switch fact {
		case "system":
			m.System = rest
		case "system-name":
			m.SystemName = rest
		case "memory":
			m.Memory = kibibytes << 10
		case "disk":
			m.Disk = kibibytes << 10
		case "stored":
			m.Stored = kibibytes << 10
		case "address":
			if address, err := netip.ParseAddr(rest); err == nil {
				m.Addresses = append(m.Addresses, address)
			}
		case "listener":
			m.Listeners = append(m.Listeners, parseListener(first, second))
		case "installed":
			m.Installed[first] = second
		case "offered":
			m.Offered[first] = second
		case "program":
			m.Programs = append(m.Programs, rest)
		case "dumper":
			m.Dumper = max(m.Dumper, majorOf(rest))
		case "database":
			m.Databases = append(m.Databases, rest)
		case "leftover":
			m.Leftovers = append(m.Leftovers, rest)
		case "patroni":
			m.HasPatroni = true
		case "etcd":
			m.HasEtcd = true
		case "authority":
			m.Authority = rest
		case "ufw":
			m.Ufw = append(m.Ufw, rest)
		case "uses-docker":
			m.UsesDocker = true
		}
	}
	m.UsesDocker = m.UsesDocker || m.has("docker") && !m.has("podman")
	return m
}

func parseListener(protocol, rest string) Listener {
	socket, program, _ := strings.Cut(rest, " ")
	colon := strings.LastIndex(socket, ":")
	port, _ := strconv.Atoi(socket[colon+1:]) // An invalid port gives 0, which nothing needs.
	return Listener{Protocol: protocol, Address: socket[:max(colon, 0)], Port: port, Program: program}
}

func (m Machine) has(program string) bool { return slices.Contains(m.Programs, program) }

var versionStart = regexp.MustCompile(`^(?:\d+:)?(\d+)`)

// majorOf returns the first number of a version after its epoch, or 0.
func majorOf(version string) int {
	match := versionStart.FindStringSubmatch(version)
	if match == nil {
		return 0
	}
	major, _ := strconv.Atoi(match[1]) // Only an absurd number fails, and then counts as the highest.
	return major
}
