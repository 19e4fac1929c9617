// This file defines the database rows for the console's public domain. Hosts treat the console as an environment that consists only of that domain.

package record

import (
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// IsConsole reports whether e is the pseudo-environment through which hosts serve the console's public domain name.
func (e *Environment) IsConsole() bool { return e.Name == wire.ConsoleSite }

// ConsoleName returns the console's public domain name, which the hosts should serve. It returns "" if there is none.
func (s Snapshot) ConsoleName() string {
	if s.Console == nil || len(s.Console.Domains) == 0 {
		return ""
	}
	return s.Console.Domains[0].Name
}

// Sites returns all possible owners of a domain: the environments, and the console.
func (s Snapshot) Sites() []*Environment {
	if s.Console == nil {
		return s.Environments
	}
	return append(slices.Clip(s.Environments), s.Console)
}

// OwnerOf returns the name of the environment, or of the console, that owns a domain. It returns "" if the domain has no owner.
func (s Snapshot) OwnerOf(domain string) string {
	for _, e := range s.Sites() {
		for _, d := range e.Domains {
			if d.Name == domain {
				return e.Name
			}
		}
	}
	return ""
}

// consoleDaemonsSQL is the SQL expression for Domain.Daemons, the daemons that serve the console's
// domain. The query must give forge.domains the alias d.
const consoleDaemonsSQL = `CASE WHEN d.environment = '` + wire.ConsoleSite + `'
         THEN (SELECT jsonb_agg(c.daemon ORDER BY c.node) FROM forge.console_daemons c WHERE c.name = d.name) END`

// RegisterDaemonSQL registers a daemon as a backend for the console's public domain. $1 is the node, $2
// the domain, and $3 the daemon's details as JSON. It writes nothing if the row is already up to date.
const RegisterDaemonSQL = `
INSERT INTO forge.console_daemons SELECT $1::text, $2::text, $3::jsonb
 WHERE NOT EXISTS (SELECT FROM forge.console_daemons WHERE (node, name, daemon) = ($1, $2, $3))
ON CONFLICT (node) DO UPDATE SET name = excluded.name, daemon = excluded.daemon`

// QueueConsoleName adds statements to b that set the console's public domain name, or remove it if name is "". A domain that belongs
// to an environment is never taken over. Daemons that are not among the given members are removed from the console's backends.
func QueueConsoleName(b *pgx.Batch, name string, members []string) {
	b.Queue(`DELETE FROM forge.domains WHERE environment = $1 AND name <> $2`, wire.ConsoleSite, name)
	b.Queue(`INSERT INTO forge.domains (name, environment, tls) SELECT $2::text, $1::text, 'auto' WHERE $2 <> '' ON CONFLICT DO NOTHING`,
		wire.ConsoleSite, name)
	b.Queue(`DELETE FROM forge.console_daemons WHERE node <> ALL ($1)`, members)
}
