// This file tests the undo of an application that answers only to its own name, as Django and Rails do.

package services

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// shipStrict ships a version that answers 400 to every name but the shop's domain.
func (s *shop) shipStrict(kind versionKind) (version string) {
	version, _ = s.version(kind)
	service := strings.Replace(serviceFile(kind, version), "[serve", "[serve, host=shop.localhost", 1)
	code, out := s.admin.try(s.t.Context(), s.job(version, service)...)
	require.Equal(s.t, kind == sound || kind == harmful, code == 0, out)
	return version
}

func TestUndoProbesTheOldVersionAtItsDomain(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		working := s.shipStrict(sound)
		for _, kind := range []versionKind{harmful, breaksOff} {
			bad := s.shipStrict(kind)
			s.admin.exits(0, undone+bad, undo()...)
			s.requireBackAt(working, bad)
		}
	})
}

func TestReleaseThatAnOldUndoHasProbedPlainlyIsDeployedAgain(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		working := s.shipStrict(sound)
		// An undo of Forgeyard 0.11.0 stored its rollback without a visitor.
		undoAsBefore := func() (marked string) {
			s.shipStrict(harmful)
			s.admin.exits(0, undone, undo()...)
			marked = s.status().Live.ID
			w.exec(`SET session_replication_role = replica;
				UPDATE forge.rollouts SET progress = progress - 'visitor', revision = revision - 'visitor'
				 WHERE id = '` + marked + `'; RESET session_replication_role`)
			return marked
		}
		requireServes := func() {
			require.True(t, s.status().Hosts[0].Healthy)
			status, version := s.front()
			require.Equal(t, []any{http.StatusOK, working}, []any{status, version})
		}

		marked := undoAsBefore()
		s.admin.exits(0, "live", "env", "deploy", storefront, working, "--wait-for-watch")
		require.Zero(t, w.count(`SELECT count(*) FROM forge.rollouts WHERE instance = $1 AND id <> $1`, marked),
			"the process with the wrong probes was kept")
		requireServes()

		undoAsBefore()
		s.admin.exits(0, "live", "env", "restart", storefront, "--wait-for-watch")
		requireServes()

		undoAsBefore()
		s.shipStrict(sound)
		s.admin.exits(0, working, "env", "rollback", storefront, "--to", working, "--wait")
		requireServes()

		t.Log("an environment in which the release has never run probes it as a visitor too")
		w.label(w.Hosts[0].Name, model.LabelRequest{Add: []string{"second"}})
		second := "{name: shop/second, hosts: second, domains: [shop.localhost.test], tls: none, rollout: {watch: 0s}}"
		s.admin.exits(0, "shop/second", "env", "set", s.fileWith(second))
		s.admin.exits(0, "live", "env", "deploy", "shop/second", working, "--wait")
	})
}
