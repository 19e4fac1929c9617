// The present addresses of the environments that others name under `uses`.

package record

import (
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ByAddress requests the restart of an environment when one that it uses has a new address.
const ByAddress = "address"

// usedEnvironment is what decides the address of an environment.
type usedEnvironment struct {
	Name, Home, Listen string
	Selector           []string
}

// usedSQL takes the settings of an environment that runs nothing, so that its users can be deployed first. A rollback is live
// at once, and its listen may be one that the home cannot open, so until the home has adopted a rollback its last decision counts.
const usedSQL = `
SELECT e.name, coalesce(e.home->>'host', ''),
       coalesce(CASE WHEN r.id IS NULL THEN e.settings WHEN r.action = 'rollback' THEN coalesce((
         SELECT a.revision FROM forge.host_reports h JOIN forge.rollouts a ON a.id = h.report->>'decision' AND a.environment = e.name
          WHERE h.environment = e.name AND h.host = e.home->>'host' AND a.action <> 'stop'), r.revision) ELSE r.revision END->>'listen', ''),
       coalesce(r.selector, ARRAY(SELECT jsonb_path_query(e.settings, '$.hosts[*] ? (@ != null)') #>> '{}'))
  FROM forge.environments e LEFT JOIN forge.rollouts r ON r.id = e.live AND r.action <> 'stop' WHERE e.name = ANY ($1) AND NOT e.deleted`

// readUsed costs nothing in a fleet without `uses`.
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
	return batch(func(b *pgx.Batch) { query.Structs(b, &s.used, usedSQL, names) })
}

// Addresses returns the address of each used environment by its name under `uses`. problem says why one of them is missing.
func (s Snapshot) Addresses(uses map[string]string) (addresses map[string]string, problem string) {
	for _, name := range slices.Sorted(maps.Keys(uses)) {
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

func (s Snapshot) addressOf(environment string) (string, error) {
	i := slices.IndexFunc(s.used, func(u usedEnvironment) bool { return u.Name == environment })
	if i < 0 {
		return "", fmt.Errorf("there is no environment %s; create it first", environment)
	}
	used := s.used[i]
	ip, port, err := net.SplitHostPort(used.Listen)
	if err != nil {
		return "", fmt.Errorf("%s has no listen; give it one like %s:5432, and deploy it", environment, model.PrivateAddress)
	}
	if parsed := net.ParseIP(ip); parsed != nil && !parsed.IsUnspecified() {
		return used.Listen, nil
	}
	hosts := []string{used.Home}
	if used.Home == "" {
		hosts = slices.Concat(s.Select(used.Selector))
	}
	if len(hosts) != 1 {
		return "", fmt.Errorf("%s has no home and %d hosts, so it has no single address", environment, len(hosts))
	}
	if ip = wire.PrivateAddressOf(s.Host(hosts[0])); ip == "" {
		return "", fmt.Errorf("%s runs on %s, which is gone or has no private address; start its keeper with --private-address", environment, hosts[0])
	}
	return net.JoinHostPort(ip, port), nil
}
