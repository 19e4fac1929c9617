// This file tells each host where the sites run that it does not run itself, so that it can pass their visitors on.

package gateway

import (
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// maxDirectoryBytes keeps a wire.Directory within one frame. The sites beyond it are served only by their own hosts.
const maxDirectoryBytes = 2 << 20

// whereabouts holds the facts from which the hosts' directories follow.
type whereabouts struct {
	hosts []relayRow
	sites []siteRow
}

type relayRow struct {
	Name         string
	Labels       []string
	Capabilities []string
	Stopping     bool
	Listens      []string // the setting `listen` of each environment whose labels the host has
}

const relaysSQL = `
SELECT h.name, h.labels, h.capabilities, coalesce(h.readiness ? 'stopping', false),
       ARRAY(SELECT e.settings->>'listen' FROM forge.environments e
              WHERE NOT e.deleted AND e.settings->>'listen' <> '' AND to_jsonb(h.labels) @> (e.settings->'hosts')
              ORDER BY 1)
  FROM forge.hosts h ORDER BY h.name`

type siteRow struct {
	Names    []string
	Secure   bool
	Selector []string
	Ordered  []string // the hosts that have been sent the domains
	Running  []string // those of them that should run the live version
	Serving  []string // those of them that are present, and whose copy works
}

const sitesSQL = `
SELECT d.names, d.secure,
       ARRAY(SELECT jsonb_path_query(e.settings, '$.hosts[*] ? (@ != null)') #>> '{}'),
       o.ordered, o.running, o.serving
  FROM (SELECT environment, array_agg(name ORDER BY name) AS names, bool_or(tls <> 'none') AS secure
          FROM forge.domains GROUP BY environment) d
  JOIN (SELECT o.environment, array_agg(h.name ORDER BY h.name) AS ordered,
               array_agg(h.name ORDER BY h.name) FILTER (WHERE o.wanted ? 'runs') AS running,
               array_agg(h.name ORDER BY h.name) FILTER (WHERE forge.host_present(h)
                 AND h.readiness->'copies'->>o.environment = 'serving' AND NOT h.readiness ? 'stopping') AS serving
          FROM forge.host_orders o JOIN forge.hosts h ON h.name = o.host
         WHERE o.wanted ? 'domains' GROUP BY o.environment) o USING (environment)
  LEFT JOIN forge.environments e ON e.name = d.environment
 ORDER BY d.environment`

func (w *whereabouts) queue(b *pgx.Batch) {
	query.Structs(b, &w.hosts, relaysSQL)
	query.Structs(b, &w.sites, sitesSQL)
}

// hosts returns the hosts that answer a site's visitors. The target of a move or a restore has the domains before it
// runs the site, so it counts only if no host does.
func (s siteRow) hosts() []string {
	if len(s.Running) > 0 {
		return s.Running
	}
	return s.Ordered
}

// directories returns a function that makes the directory of one host.
func (w whereabouts) directories() func(host string) wire.Directory {
	var relays []wire.RelayHost
	rows, reachable := map[string]relayRow{}, map[string]bool{}
	for _, row := range w.hosts {
		rows[row.Name] = row
		entry, canRelay := wire.RelayHostOf(model.Host{
			Name: row.Name, Capabilities: row.Capabilities, Stopping: row.Stopping,
		})
		if canRelay {
			relays, reachable[row.Name] = append(relays, entry), entry.Address.IsValid()
		}
	}
	return func(host string) (d wire.Directory) {
		own, size := rows[host], 0
		for _, s := range w.sites {
			site := s.remote(reachable)
			if slices.Contains(s.hosts(), host) || site.Serving == nil && site.Spare == nil {
				continue
			}
			for _, text := range slices.Concat(site.Names, site.Serving, site.Spare) {
				size += len(text) + len(`{"serving":[""]},`)
			}
			if size > maxDirectoryBytes {
				break
			}
			d.Sites = append(d.Sites, site)
			d.Open = d.Open || own.couldRun(s)
		}
		d.Hosts = slices.DeleteFunc(slices.Clone(relays), func(h wire.RelayHost) bool { return h.Name == host })
		return d
	}
}

func (s siteRow) remote(reachable map[string]bool) wire.RemoteSite {
	site := wire.RemoteSite{Names: s.Names, Secure: s.Secure}
	for _, host := range s.hosts() {
		switch {
		case !reachable[host]:
		case slices.Contains(s.Serving, host):
			site.Serving = append(site.Serving, host)
		default:
			site.Spare = append(site.Spare, host)
		}
	}
	return site
}

// couldRun reports whether a host has a site's labels, and no `listen` takes the ports of domains there. Any other host
// may have another use for those ports, so it opens them only for domains of its own.
func (h relayRow) couldRun(s siteRow) bool {
	host := model.Host{Labels: h.Labels, Capabilities: h.Capabilities}
	return len(s.Selector) > 0 && host.Carries(s.Selector) && !slices.ContainsFunc(h.Listens, wire.PortsOf(host).Takes)
}

// takesDirectory reports whether the host's keeper is connected, and can pass visitors on.
func (l *link) takesDirectory() bool {
	_, canRelay := wire.RelayHostOf(model.Host{Capabilities: l.capabilities})
	return canRelay && l.keeperError == ""
}

// deliverDirectories queues each directory that has changed. The caller holds the mutex.
func (x *exchanger) deliverDirectories(links map[string]*link, now whereabouts) {
	changed := !reflect.DeepEqual(now, x.whereabouts)
	x.whereabouts = now
	directoryOf := now.directories()
	for _, l := range links {
		if !l.takesDirectory() || l.directory != nil && !changed {
			continue
		}
		if d := directoryOf(l.host); l.directory == nil || !reflect.DeepEqual(d, *l.directory) {
			l.directory = &d
			l.send(wire.ToHost{Directory: &d})
		}
	}
}
