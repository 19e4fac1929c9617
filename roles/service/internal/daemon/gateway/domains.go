// This file sends an environment's domains, with their certificates' private keys, but only to the hosts of that environment.

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func (g *Gateway) openDomains(ctx context.Context, host, environment string) (io.ReadCloser, error) {
	if !wire.ValidSite(environment) || g.Vault == nil {
		return nil, errNotAssigned
	}
	var assigned bool
	var domains []record.Domain
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &assigned, `SELECT EXISTS (SELECT FROM forge.host_orders WHERE (host, environment) = ($1, $2) AND wanted ? 'domains')`, host, environment)
		query.Structs(b, &domains, record.DomainsSQL, environment)
	})
	if err != nil {
		return nil, err
	} else if !assigned {
		return nil, errNotAssigned
	}
	// Compute the digest before reading the certificates' private keys, so that a host never gets keys that are older than the digest.
	doc := wire.Domains{Digest: record.DigestOf(domains)}
	if len(domains) > 0 {
		doc.Routes = domains[0].Routes
	}
	// An outdated keeper may ignore the routes, and give their requests to the owner. It gets no domains instead. So it
	// counts as broken, and keeps asking.
	if len(doc.Routes) > 0 && !g.hasCurrentKeeper(host) {
		doc, domains = wire.Domains{}, nil
	}
	for _, d := range domains {
		var stored map[string]string
		if d.Certificate != nil {
			if stored, err = g.Vault.Newest(ctx, record.CertificateScope(d.Certificate.Name), []string{string(d.TLS)}); err != nil {
				return nil, err
			}
		}
		next := wire.Domain{Name: d.Name, TLS: d.TLS, Since: d.Since, Thumbprint: d.Thumbprint, PEM: stored[string(d.TLS)], Daemons: d.Daemons}
		if d.Certificate != nil {
			next.StoredAs, next.StoredAt = d.Certificate.Name, d.StoredAt
		}
		doc.List = append(doc.List, next)
	}
	text, err := json.Marshal(doc)
	return io.NopCloser(bytes.NewReader(text)), err
}

// hasCurrentKeeper reports whether a host is connected with a keeper that is not outdated.
func (g *Gateway) hasCurrentKeeper(host string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.links[host]
	return l != nil && !wire.IsOutdated(l.capabilities)
}
