// This file chooses a domain's certificate when the daemon sends one that differs from the host's.

package domains

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// merge returns the new domains (next), but keeps a domain's current certificate in two cases. Either the new domain has no certificate, because
// `tls` changed or the fleet's key was lost. Or it has an older one, because the database was restored. An expired certificate is never kept.
func merge(served, next wire.Domains, now time.Time) wire.Domains {
	next.List = slices.Clone(next.List)
	for i, n := range next.List {
		j := slices.IndexFunc(served.List, func(old wire.Domain) bool { return old.Name == n.Name })
		if j < 0 || n.TLS == model.TLSNone || n.PEM == served.List[j].PEM {
			continue
		}
		old := served.List[j]
		if leaf := leafOf(old.PEM); leaf != nil && now.After(leaf.NotAfter) {
			continue
		}
		if newer := isNewer(old, n, now); n.PEM == "" || newer {
			kept := &next.List[i]
			kept.PEM, kept.StoredAs, kept.StoredAt, kept.Newer = old.PEM, old.StoredAs, old.StoredAt, newer
		}
	}
	return next
}

// isNewer reports whether the certificate that the host serves is newer than the one that it is offered. It goes by when
// each was stored, not by which expires later, because an operator may deliberately return to an older certificate.
func isNewer(served, offered wire.Domain, now time.Time) bool {
	own, other := leafOf(served.PEM), leafOf(offered.PEM)
	switch {
	case own == nil || other == nil:
		return false
	case now.After(other.NotAfter):
		return true
	case offered.StoredAt.IsZero() || served.TLS != offered.TLS || served.StoredAs != "" && served.StoredAs != offered.StoredAs:
		return false
	case served.StoredAt.IsZero(): // a keeper before 0.5.0 recorded no time, so use the start of the certificate's validity as a lower bound
		return offered.StoredAt.Before(own.NotBefore)
	}
	return offered.StoredAt.Before(served.StoredAt)
}

// leafOf returns the first certificate of a chain; nil if there is none.
func leafOf(chain string) *x509.Certificate {
	block, _ := pem.Decode([]byte(chain))
	if block == nil {
		return nil
	}
	leaf, _ := x509.ParseCertificate(block.Bytes) // The error is ignored here, because the proxy reports a certificate that it cannot use.
	return leaf
}
