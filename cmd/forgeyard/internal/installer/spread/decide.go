// This file decides which environments can run on further hosts.

package spread

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Cause says why an environment stays on one host.
type Cause string

// These are the values of Cause.
const (
	Volume  Cause = "volume"  // It keeps files there.
	Needs   Cause = "needs"   // It uses or routes to an environment that stays there.
	Address Cause = "address" // It listens on an address that only that host has.
	Home    Cause = "home"    // It has a home for none of these reasons.
)

// Stay is an environment that runs on one host only.
type Stay struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Cause       Cause  `json:"cause"`
	// Needed is the environment that keeps it there, if the cause is Needs.
	Needed string `json:"needed,omitempty"`
	// Advice says how it could run on all hosts, or is "".
	Advice string `json:"advice,omitempty"`

	untilReplicated bool // untilReplicated is true if env replicate removes every cause.
}

// Result says where the environments of the first server run.
type Result struct {
	// Labelled lists the hosts that have got the first server's labels.
	Labelled []string `json:"labelled,omitempty"`
	// Unlabelled lists the hosts that stay without labels, because the environments in Blocking would fail there.
	Unlabelled []string `json:"unlabelled,omitempty"`
	Blocking   []Stay   `json:"blocking,omitempty"`
	// Everywhere lists the environments that run on all hosts. They are deployed while one host is absent.
	Everywhere []string `json:"everywhere,omitempty"`
	// Changed lists those of them that have got rollout.absent just now, and whose files may still lack it.
	Changed []string `json:"changed,omitempty"`
	Staying []Stay   `json:"staying,omitempty"`
	// Replicate lists the PostgreSQL environments that still need env replicate.
	Replicate []string `json:"replicate,omitempty"`
}

// Lines describes the result for a person. The next commands come last.
func (r Result) Lines() (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if len(r.Everywhere) > 0 {
		add("on all hosts: %s", strings.Join(r.Everywhere, ", "))
	}
	if len(r.Changed) > 0 {
		add("to keep deploying while one host is absent, add absent: 1 under rollout in the file of %s",
			strings.Join(r.Changed, ", "))
	}
	for _, s := range slices.Concat(r.Staying, r.Blocking) {
		add("%s", s)
	}
	if len(r.Unlabelled) > 0 {
		add("no environment runs on %s yet", strings.Join(r.Unlabelled, " or "))
	}
	for _, name := range r.Replicate {
		add("%s has no standby; move it with: forgeyard env replicate %[1]s", name)
	}
	return lines
}

// String gives the reason and the advice.
func (s Stay) String() string {
	reason := map[Cause]string{
		Volume: "its volumes are not replicated", Needs: "it needs " + s.Needed + " there",
		Address: "it listens on that machine's address", Home: "that is its home",
	}[s.Cause]
	text := fmt.Sprintf("%s stays on %s, because %s; %s", s.Environment, s.Host, reason, s.Advice)
	return strings.TrimSuffix(text, "; ")
}

// plan is a Result with the changes that lead to it.
type plan struct {
	Result
	first service.Host
	pins  []string // the environments that get the first server as their home
}

// fleet holds the facts. Its environments are those that have run, in full.
type fleet struct {
	first        service.Host
	environments map[string]service.Environment
}

// decide is a pure function. It labels nothing unless every environment would work on the new hosts, or can be kept
// off them. An application whose PostgreSQL is yet to be replicated gets no home, because it would keep that.
func decide(first string, hosts []service.Host, environments []service.Environment) (p plan) {
	var bare []string
	for _, h := range hosts {
		if h.Name == first {
			p.first = h
		} else if len(h.Labels) == 0 {
			bare = append(bare, h.Name)
		}
	}
	if len(p.first.Labels) == 0 {
		return p
	}
	f := fleet{p.first, map[string]service.Environment{}}
	for _, e := range environments {
		if e.Live != nil {
			f.environments[e.Name] = e
		}
	}
	var free []service.Environment
	for _, name := range slices.Sorted(maps.Keys(f.environments)) {
		e := f.environments[name]
		stay, stays := f.stay(e, nil)
		switch {
		case !p.first.Carries(e.Settings.Hosts):
		case needsReplication(e):
			p.Replicate = append(p.Replicate, name)
		case !stays, len(bare) == 0 && homeOf(e) == "":
			free = append(free, e)
		case homeOf(e) != "":
			p.Staying = append(p.Staying, stay)
		case stay.untilReplicated || e.Settings.HomeIsOff() || len(e.Hosts) > 1:
			p.Blocking = append(p.Blocking, stay)
		default:
			p.Staying, p.pins = append(p.Staying, stay), append(p.pins, name)
		}
	}
	if len(p.Blocking) > 0 {
		p.Unlabelled, p.pins = bare, nil
		return p
	}
	p.Labelled = bare
	for _, e := range free {
		lacks := func(h service.Host) bool { return len(h.Labels) > 0 && !h.Carries(e.Settings.Hosts) }
		if len(hosts) < 2 || slices.ContainsFunc(hosts, lacks) {
			continue
		}
		p.Everywhere = append(p.Everywhere, e.Name)
		if e.Settings.Rollout.Absent == 0 {
			p.Changed = append(p.Changed, e.Name)
		}
	}
	return p
}

// stay reports whether an environment can run on one host only. The names in visiting end a circle of uses.
func (f fleet) stay(e service.Environment, visiting []string) (s Stay, stays bool) {
	s = Stay{Environment: e.Name, Host: homeOf(e)}
	if s.Host == "" {
		s.Host = f.first.Name
	}
	hasVolumes := e.Data != nil && len(e.Data.Volumes) > 0
	switch {
	case e.Settings.External != nil, slices.Contains(visiting, e.Name):
		return s, false
	case hasVolumes && !e.Settings.HomeIsOff():
		s.Cause, s.untilReplicated = Volume, needsReplication(e)
		if !envops.IsInternal(e) && e.Settings.CopyOf == "" {
			s.Advice = "to run it on all hosts, move its files into a bucket, ship a version without volumes, and " +
				"give its file home: false and backup: none"
		}
		return s, true
	case listensOnOneMachine(e.Settings):
		s.Cause, s.Advice = Address, "to run it on all hosts, give listen only a port, and add home: false"
		return s, true
	}
	needed := slices.Concat(slices.Collect(maps.Values(e.Settings.Uses)), e.Settings.RouteTargets())
	slices.Sort(needed)
	for _, name := range needed {
		other, exists := f.environments[name]
		its, stays := f.stay(other, append(slices.Clip(visiting), e.Name))
		if !exists || !stays || f.reaches(e, other) {
			continue
		}
		if s.Cause == "" || s.untilReplicated { // A cause that env replicate does not remove is the one to name.
			s.Cause, s.Needed, s.untilReplicated = Needs, name, its.untilReplicated
		}
	}
	switch {
	case s.Cause == Needs:
		s.Advice = f.adviseOnNeeded(e, s)
		s.untilReplicated = s.untilReplicated && homeOf(e) == ""
	case homeOf(e) == "":
		return s, false
	case e.Settings.Backup != nil:
		s.Cause, s.Advice = Home, "to run it on all hosts, give its file home: false and backup: none"
	default:
		s.Cause, s.Advice = Home, "to run it on all hosts, add home: false to its file"
	}
	return s, true
}

// HasLocalAddress reports whether only the host itself and its containers reach its private ports.
func HasLocalAddress(h service.Host) bool {
	return slices.Contains(h.Capabilities, "private-address="+service.LocalAddress)
}

// reaches reports whether e may use another environment from other hosts. An application waits for a PostgreSQL that
// is yet to be replicated, unless the user has asked otherwise with home: false.
func (f fleet) reaches(e, used service.Environment) bool {
	isRouted := slices.Contains(e.Settings.RouteTargets(), used.Name)
	waits := needsReplication(used) && !e.Settings.HomeIsOff()
	return service.ListensPrivately(used.Settings.Listen) && !HasLocalAddress(f.first) && !isRouted && !waits
}

func (f fleet) adviseOnNeeded(e service.Environment, s Stay) string {
	needed := f.environments[s.Needed]
	switch {
	case e.Settings.CopyOf != "", s.untilReplicated:
		return ""
	case e.Settings.HomeIsOff():
		return "remove home: false from its file, so that the other environments can spread"
	case service.ListensPrivately(needed.Settings.Listen) && HasLocalAddress(f.first):
		return "to run it on all hosts, list their addresses under private_addresses in fleet.yaml, and add home: false"
	}
	return "once that runs on all hosts, add home: false to its file"
}

func homeOf(e service.Environment) string {
	if e.Data == nil {
		return ""
	}
	return e.Data.Home
}

// needsReplication reports whether an environment is a PostgreSQL that runs on a volume, and is no staging copy.
func needsReplication(e service.Environment) bool {
	isServer := slices.Contains(e.Secrets, "POSTGRES_PASSWORD") && homeOf(e) != "" && envops.IsInternal(e)
	return isServer && e.Settings.CopyOf == "" && e.Settings.External == nil
}

func listensOnOneMachine(s service.Settings) bool {
	listen, err := netip.ParseAddrPort(s.Listen)
	ip := listen.Addr()
	return err == nil && !ip.IsUnspecified() && !ip.IsLoopback() && ip.String() != service.LocalAddress
}
