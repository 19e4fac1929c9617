// Certificates in virtual time: whose they are, and how long their keys are kept.

package servicetest

import (
	"net/http"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service/model"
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

func TestCertificateBelongsToItsProject(t *testing.T) {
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
