// This file tests revoking the certificate of a home host, which is the host that holds a service's
// data. The certificate is revoked when an operator removes the machine as lost.

package services

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// revoke revokes the certificate of a host that is connected to the only daemon.
func (w *world) revoke(h *hosttest.Host) {
	var all model.Certificates
	w.via.Call(http.MethodGet, "/v1/cluster/certificates", nil, &all)
	connected := all.Nodes[0].Agents
	i := slices.IndexFunc(connected, func(c model.AgentCertificate) bool { return c.Name == h.Name })
	require.GreaterOrEqual(w.t, i, 0, "%s is not connected", h.Name)
	w.Commit(func(fsm.View) fsm.Command {
		return fsm.RevokeCertificate{Revocation: fsm.Revocation{ID: connected[i].Serial, Expires: connected[i].Expires}}
	})
}

func TestRevokedHomeHostStopsItsServiceAndKeepsItsVolumes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		home := w.Hosts[0]
		w.startDatabase(dumping)
		w.writeRow(home, "kept")
		require.True(t, home.Serves(production))

		w.revoke(home)
		w.Await("the service stops", func() bool { return len(home.Running(production)) == 0 })
		home.Reboot()
		<-time.After(30 * time.Second)
		require.Empty(t, home.Running(production))
		require.Equal(t, []string{"kept"}, rowsOn(home))
	})
}

func TestRevokedHostKeepsRunningStatelessServices(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version := w.deploy()
		w.revoke(w.Hosts[0])
		w.awaitPresent(2)
		<-time.After(30 * time.Second)
		w.serve(version, w.Hosts...)
	})
}
