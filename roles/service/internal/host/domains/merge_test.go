// This file tests that a host keeps the newer certificate when the database is restored.

package domains

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostKeepsItsCertificateIfARestoredDatabaseOffersAnOlderOne(t *testing.T) {
	now := time.Now()
	day := func(n int) time.Time { return now.AddDate(0, 0, n) }
	// stored returns a domain with a 90-day certificate that was issued and stored on the given day.
	stored := func(on int) wire.Domain {
		public, private, err := ed25519.GenerateKey(rand.Reader)
		require.NoError(t, err)
		template := &x509.Certificate{NotBefore: day(on), NotAfter: day(on + 90)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		require.NoError(t, err)
		text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
		return wire.Domain{Name: "shop.test", TLS: model.TLSOwn, PEM: text, StoredAs: "shop.test", StoredAt: day(on)}
	}
	with := func(d wire.Domain, as string, at time.Time) wire.Domain { d.StoredAs, d.StoredAt = as, at; return d }
	expired, older, renewed, none := stored(-100), stored(-70), stored(-10), wire.Domain{Name: "shop.test", TLS: model.TLSAuto}
	for name, c := range map[string]struct {
		served, offered, want wire.Domain
		newer                 bool
	}{
		"a renewal":                         {older, renewed, renewed, false},
		"a restore to an expired one":       {renewed, expired, renewed, true},
		"a restore to one that is valid":    {renewed, older, renewed, true},
		"the operator goes back on purpose": {renewed, with(older, "shop.test", now), older, false},
		"the operator stores it again":      {renewed, with(renewed, "shop.test", now), renewed, false},
		"its own is removed for a wildcard": {renewed, with(older, "*.test", day(-70)), older, false},
		"a restore to an expired wildcard":  {renewed, with(expired, "*.test", day(-100)), renewed, true},
		"fetched by an older keeper":        {with(renewed, "", time.Time{}), older, renewed, true},
		"sent by an older daemon":           {renewed, with(older, "", time.Time{}), older, false},
		"none yet":                          {renewed, none, renewed, false},
		"none, and the last has expired":    {expired, none, none, false},
	} {
		got := merge(wire.Domains{List: []wire.Domain{c.served}}, wire.Domains{List: []wire.Domain{c.offered}}, now).List[0]
		require.Equal(t, c.want.PEM, got.PEM, name)
		require.Equal(t, c.newer, got.Newer, name)
	}
}
