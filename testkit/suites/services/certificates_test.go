// This file tests, in virtual time, who owns a certificate and how long its key is kept.

package services

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func (w *world) writeSecretKey() {
	require.NoError(w.t, os.WriteFile(w.SecretKeyFile(), []byte(secret.NewKey()), 0o600))
}

// certificateOf waits until a domain has a certificate, and returns its serial number.
func (w *world) certificateOf(name string) (serial string) {
	w.t.Helper()
	w.Await(name+" has a certificate", func() bool {
		var list model.DomainList
		w.via.Call(http.MethodGet, "/v1/domains", nil, &list)
		for _, d := range list.Domains {
			if d.Name == name && d.Certificate != nil {
				serial = d.Certificate.Serial
			}
		}
		return serial != ""
	})
	return serial
}

func TestMovedDomainKeepsItsCertificateOnlyInTheSameProject(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const name = "shop.localhost"
		w.writeSecretKey()
		give := func(environment string, domains ...string) {
			w.set(func(s *model.Settings) { s.Name, s.Listen, s.Domains = environment, "", domains })
		}
		give(production, name, "kept.localhost")
		first := w.certificateOf(name)
		give(production, "kept.localhost")
		give("shop/staging", name)
		require.Equal(t, first, w.certificateOf(name))

		give("shop/staging")
		give("blog/staging", name)
		require.NotEqual(t, first, w.certificateOf(name))
		const keys = `SELECT count(*) FROM forge.secret_versions WHERE (kind, scope) = ('certificate', $1)`
		require.Equal(t, 1, w.count(keys, name))

		t.Log("a key that no domain uses is deleted when its certificate expires")
		w.certificateOf("kept.localhost")
		give("blog/staging")
		w.exec(`BEGIN; SET LOCAL session_replication_role = replica;
UPDATE forge.issuances SET state = jsonb_set(state, '{certificate,not_after}', '"1999-01-01T00:00:00Z"'); COMMIT`)
		w.Await("the key is deleted", func() bool { return w.count(keys, name) == 0 })
		require.Equal(t, 1, w.count(keys, "kept.localhost"))
	})
}

const ownName = "shop.test"

// storeCertificate stores a new certificate for ownName, and returns it in PEM.
func (w *world) storeCertificate(life time.Duration) string {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(w.t, err)
	template := &x509.Certificate{DNSNames: []string{ownName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(life)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(w.t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(w.t, err)
	in := model.CertificateRequest{
		Chain: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}
	w.via.Call(http.MethodPost, "/v1/domains/"+ownName+"/certificate", in, nil)
	return in.Chain + in.Key
}

// haveCertificate reports whether, on every host, the given certificate is the only one stored for the environment.
func haveCertificate(text string, hosts ...*hosttest.Host) bool {
	return !slices.ContainsFunc(hosts, func(h *hosttest.Host) bool {
		var stored struct{ List []struct{ PEM string } }
		file, err := os.ReadFile(filepath.Join(h.Dir(), "environments", production, "domains.json"))
		return err != nil || json.Unmarshal(file, &stored) != nil || len(stored.List) != 1 || stored.List[0].PEM != text
	})
}

func TestRestoreDoesNotReinstateAnOldCertificate(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.storeCertificate(20 * time.Second)
		w.set(func(s *model.Settings) { s.Domains, s.TLS = []string{ownName}, model.TLSOwn })
		w.deploy()
		restore := w.backUp()
		renewed := w.storeCertificate(90 * 24 * time.Hour)
		w.Await("the hosts have the renewal", func() bool { return haveCertificate(renewed, w.Hosts...) })
		<-time.After(20 * time.Second)
		w.recoverDatabase(restore)
		w.Await("doctor says so", func() bool {
			<-time.After(2 * time.Second)
			return strings.Contains(w.finding("FY-DOMAIN-021").Evidence, "web1, web2, web3: a newer certificate than the database has")
		})
		require.True(t, haveCertificate(renewed, w.Hosts...))

		next := w.storeCertificate(60 * 24 * time.Hour)
		w.Await("the hosts take what is stored afterwards", func() bool { return haveCertificate(next, w.Hosts...) })
		w.Await("the finding goes", func() bool { <-time.After(2 * time.Second); return w.finding("FY-DOMAIN-021").Code == "" })
	})
}
