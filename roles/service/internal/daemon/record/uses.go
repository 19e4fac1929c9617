// This file resolves the current addresses of the environments that others name under `uses`.

package record

import (
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ByAddress is recorded as the requester of a restart that happens because an environment under `uses` has changed its address.
const ByAddress = "address"

// SetPrivateAddress is the hint that tells an operator how to give a host a private address.
const SetPrivateAddress = "add it to private_addresses in fleet.yaml, or start its keeper with --private-address"

// UsedEnvironment describes an environment that another one lists under `uses`. It holds what is needed to compute the address of that dependency.
type UsedEnvironment struct {
	Name, Home, Listen string
	Selector           []string
	TCP, IsCopy        bool
	External           bool  // External is true for a database elsewhere, which has no address in the fleet.
	Restore            int64 // Restore is the ordinal of the environment's unfinished restore, or 0.
}

// usedSQL selects the data for computing the address of a used environment, such as a database. If that environment is not running, the
// data comes from its settings, so that its clients can be deployed first. During a rollback, the address comes from the last rollout
// that the home host has applied. This is because a rollback counts as live at once, even if the host cannot open its `listen` port.
const usedSQL = `
SELECT e.name, coalesce(e.home->>'host', ''),
       coalesce(CASE WHEN r.id IS NULL THEN e.settings WHEN r.action = 'rollback' THEN coalesce((
         SELECT a.revision FROM forge.host_reports h JOIN forge.rollouts a ON a.id = h.report->>'decision' AND a.environment = e.name
          WHERE h.environment = e.name AND h.host = e.home->>'host' AND a.action <> 'stop'), r.revision) ELSE r.revision END->>'listen', ''),
       coalesce(r.selector, ARRAY(SELECT jsonb_path_query(e.settings, '$.hosts[*] ? (@ != null)') #>> '{}')),
       coalesce(r.revision->'service'->>'protocol' = 'tcp', false), e.settings ? 'copy_of', e.settings ? 'external',
       coalesce((SELECT min(o.ordinal) FROM forge.rollouts o WHERE o.finished_at IS NULL AND o.environment = e.name AND o.restore->>'action' = 'restore'), 0)
  FROM forge.environments e LEFT JOIN forge.rollouts r ON r.id = e.live AND r.action <> 'stop'
 WHERE NOT e.deleted AND (e.home ? 'host' OR split_part(e.name, '/', 1) IN (SELECT split_part(unnest($1::text[]), '/', 1))) ORDER BY e.name`

// readUsed loads the environments named in `uses`. It also loads environments that a user might mistake for them:
// others in the same projects, and all that have a home host. It runs no query if no environment has `uses`.
func (s *Snapshot) readUsed(batch func(func(*pgx.Batch)) error) error {
	var names []string
	for _, e := range s.Environments {
		names = slices.AppendSeq(names, maps.Values(e.Settings.Uses))
		for _, r := range e.Open() {
			names = slices.AppendSeq(names, maps.Values(r.Revision.Uses))
		}
		if last := e.Served; last != nil {
			names = slices.AppendSeq(names, maps.Values(last.Revision.Uses))
		}
	}
	if names == nil {
		return nil
	}
	return batch(func(b *pgx.Batch) { query.Structs(b, &s.Used, usedSQL, names) })
}

// AwaitsUsedRestore reports whether r must wait for the restore of an environment listed in its `uses`. Only
// restores that were requested before r count, so two environments that use each other cannot deadlock.
func (s Snapshot) AwaitsUsedRestore(r *Rollout) bool {
	for _, name := range r.Revision.Uses {
		if used, _ := s.used(name); used.Restore != 0 && used.Restore < r.Ordinal {
			return true
		}
	}
	return false
}

// Addresses returns the addresses of the environments listed under `uses`, with the same keys. If an
// address is unavailable, the second result says why.
func (s Snapshot) Addresses(uses map[string]string) (addresses map[string]string, problem string) {
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		if used, _ := s.used(uses[name]); used.External {
			continue
		}
		address, err := s.addressOf(uses[name])
		if err != nil {
			problem = fmt.Sprintf("uses.%s: %v", name, err)
			continue
		}
		if addresses == nil {
			addresses = map[string]string{}
		}
		addresses[name] = address
	}
	return addresses, problem
}

// AddressesOn is like Addresses, but returns only the addresses that work from all the given hosts. A used environment that
// runs on several hosts must be reachable locally on each given host. Otherwise its address is omitted, and problem says why.
func (s Snapshot) AddressesOn(uses map[string]string, hosts []string) (addresses map[string]string, problem string) {
	addresses, problem = s.Addresses(uses)
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		if !wire.IsOwnCopy(addresses[name]) {
			continue
		}
		if obstacle := s.ownCopyObstacle(uses[name], hosts); obstacle != "" {
			problem = fmt.Sprintf("uses.%s: %s", name, obstacle)
			delete(addresses, name)
		}
	}
	return addresses, problem
}

// ownCopyObstacle checks a used environment that runs on several hosts. Each of the given hosts must
// be able to reach it locally. The result explains why one cannot, or is "" if all can.
func (s Snapshot) ownCopyObstacle(environment string, hosts []string) string {
	if missing := s.missingCopy(environment, hosts); missing != "" {
		return missing
	}
	// Check only the connected hosts. A disconnected host may return with a different address, so it is checked when it
	// reconnects.
	present := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return !s.Host(host).Present })
	for _, host := range present {
		if wire.PrivateAddressOf(s.Host(host)) == "" {
			return fmt.Sprintf("%s has no private address; %s", host, SetPrivateAddress)
		}
	}
	return ""
}

// missingCopy returns an error message that names those of the given hosts that do not run the environment. It returns "" if all of them run it.
func (s Snapshot) missingCopy(environment string, hosts []string) string {
	used, _ := s.used(environment)
	copies := s.hostsOf(used)
	lacking := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return slices.Contains(copies, host) })
	if len(lacking) == 0 {
		return ""
	}
	return fmt.Sprintf("each process reaches the copy of %s on its own host, and there is none on %s; "+
		"add one with: forgeyard host label %s %s", environment, Names(lacking), lacking[0], strings.Join(used.Selector, " "))
}

// MissingCopies checks the service's dependencies (`uses`) that must run on the same host as the
// service. It returns one message for each such dependency that does not run on all of the given hosts.
func (s Snapshot) MissingCopies(r *Rollout, hosts []string) (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(r.Progress.Addresses)) {
		if _, exists := s.used(r.Revision.Uses[name]); !exists || !wire.IsOwnCopy(r.Progress.Addresses[name]) {
			continue
		}
		if missing := s.missingCopy(r.Revision.Uses[name], hosts); missing != "" {
			problems = append(problems, fmt.Sprintf("uses.%s: %s", name, missing))
		}
	}
	return problems
}

func (s Snapshot) used(environment string) (_ UsedEnvironment, found bool) {
	i := slices.IndexFunc(s.Used, func(u UsedEnvironment) bool { return u.Name == environment })
	if i < 0 {
		return UsedEnvironment{}, false
	}
	return s.Used[i], true
}

func (s Snapshot) addressOf(environment string) (string, error) {
	used, found := s.used(environment)
	if !found {
		return "", fmt.Errorf("there is no environment %s; create it first", environment)
	}
	return s.address(used)
}

// shareAnAddress reports whether a host name that resolves to environment a also reaches the ports of environment b.
func (s Snapshot) shareAnAddress(a, b UsedEnvironment) bool {
	addressA, errA := s.address(a)
	addressB, errB := s.address(b)
	if errA != nil || errB != nil {
		return false
	}
	ipA, _, _ := net.SplitHostPort(addressA)
	ipB, _, _ := net.SplitHostPort(addressB)
	if ipA == ipB && ipA != model.PrivateAddress && ipA != model.LocalAddress {
		return true
	}
	// The configured addresses are different or host-specific, so they can collide only on a host that runs both environments.
	return slices.ContainsFunc(s.hostsOf(a), func(host string) bool {
		own := []string{model.PrivateAddress, wire.PrivateAddressOf(s.Host(host))}
		return slices.Contains(s.hostsOf(b), host) && (ipA == ipB || slices.Contains(own, ipA) && slices.Contains(own, ipB))
	})
}

// OtherPorts finds ports that an environment can reach by accident. A host name in its `uses` resolves to an address on which other
// environments may listen too. `likely` is the subset that is easy to use by mistake: ports in the used environment's project, and
// ports of tcp services. That subset omits copies of environments, so that adding a copy causes no warning in production.
func (s Snapshot) OtherPorts(environment string, uses map[string]string) (all, likely []wire.OtherPort) {
	addresses, _ := s.Addresses(uses) // Ignore the reported problem. If a host name has no address, no port can be reached through it anyway.
	intended := append(slices.Collect(maps.Values(uses)), environment)
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		used, _ := s.used(uses[name])
		_, usedPort, _ := net.SplitHostPort(addresses[name])
		for _, other := range s.Used {
			address, _ := s.address(other)
			_, port, _ := net.SplitHostPort(address)
			if port == usedPort || slices.Contains(intended, other.Name) || !s.shareAnAddress(used, other) {
				continue
			}
			found := wire.OtherPort{Name: name, Used: uses[name], UsedPort: usedPort, Other: "an environment of another project", Port: port}
			sameProject := path.Dir(other.Name) == path.Dir(uses[name])
			if sameProject { // Name the environment only within the same project, because the user may not be allowed to see other projects.
				found.Other = other.Name
			}
			all = append(all, found)
			if (sameProject || other.TCP) && !other.IsCopy {
				likely = append(likely, found)
			}
		}
	}
	return all, likely
}

func (s Snapshot) address(used UsedEnvironment) (string, error) {
	environment := used.Name
	ip, port, err := net.SplitHostPort(used.Listen)
	if err != nil {
		return "", fmt.Errorf("%s has no listen address; give it one like %s:5432, and deploy it", environment, model.PrivateAddress)
	}
	if parsed := net.ParseIP(ip); parsed != nil && !parsed.IsUnspecified() {
		return used.Listen, nil
	}
	hosts := s.hostsOf(used)
	if len(hosts) == 0 {
		return "", fmt.Errorf("%s has no address, because no host has its labels: %s", environment, strings.Join(used.Selector, ", "))
	}
	if len(hosts) > 1 {
		return wire.OwnCopyAddress(port), nil
	}
	if ip = wire.PrivateAddressOf(s.Host(hosts[0])); ip == "" {
		return "", fmt.Errorf("%s runs on %s, which is gone or has no private address; %s", environment, hosts[0], SetPrivateAddress)
	}
	return net.JoinHostPort(ip, port), nil
}

func (s Snapshot) hostsOf(used UsedEnvironment) []string {
	if used.Home != "" {
		return []string{used.Home}
	}
	return slices.Concat(s.Select(used.Selector))
}

// Unreachable checks that the given hosts can reach every environment in `uses`. An environment that listens only
// on a local address cannot be reached from other hosts. It returns a description of the first problem, or "".
func (s Snapshot) Unreachable(uses map[string]string, hosts []string) string {
	names := slices.Collect(maps.Values(uses))
	for _, used := range s.Used {
		if !slices.Contains(names, used.Name) {
			continue
		}
		address, _ := s.address(used) // The error is ignored here, because Addresses reports it.
		for _, host := range hosts {
			if theirs := s.hostsOf(used); strings.HasPrefix(address, model.LocalAddress+":") && !slices.Contains(theirs, host) {
				return fmt.Sprintf("%s cannot reach %s, because %s has only a local address; "+
					"give it one of a private network under private_addresses in fleet.yaml",
					host, used.Name, Names(theirs))
			}
		}
	}
	return ""
}
