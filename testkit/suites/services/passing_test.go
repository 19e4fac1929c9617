// This file tests that every host answers the name of a site that runs on only one of them.

package services

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func visitShop(h *hosttest.Host) string {
	status, version := h.Visit("http://shop.example.org/")
	return fmt.Sprint(status, " ", version)
}

func (w *world) awaitVisits(want string, hosts ...*hosttest.Host) {
	w.t.Helper()
	for _, h := range hosts {
		w.Await(h.Name+" answers "+want, func() bool { return visitShop(h) == want })
	}
}

func TestEveryHostAnswersASiteThatHasAHome(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first, second, third := w.Hosts[0], w.Hosts[1], w.Hosts[2]
		named := func(s *model.Settings) { s.Domains, s.TLS = []string{"shop.example.org"}, model.TLSNone }
		w.set(named)
		w.chooseHome(first)
		served := "200 " + w.try("run: [serve]\nvolumes: {uploads: uploads}", model.Live).Version
		w.servedBy(first)
		w.awaitVisits(served, w.Hosts...)

		t.Log("doctor finds a firewall between the hosts")
		<-time.After(time.Minute)
		require.Zero(t, w.finding("FY-SVC-084"))
		require.Zero(t, w.finding("FY-SVC-085"))
		first.RefuseNeighbours(true)
		require.Contains(t, w.finds("FY-SVC-084").Evidence, "does not reach "+first.Name)
		first.RefuseNeighbours(false)
		<-time.After(30 * time.Second)
		require.Zero(t, w.finding("FY-SVC-084"))

		t.Log("the table outlasts a reboot without a daemon")
		third.Stop()
		third.StartKeeper()
		w.awaitVisits(served, third)
		third.StartLink()
		w.awaitPresent(3)

		t.Log("the table follows a move")
		backup := w.withBackup()
		w.set(func(s *model.Settings) { backup(s); named(s) })
		w.ends(w.move(second), model.Live)
		w.servedBy(second)
		w.awaitVisits(served, w.Hosts...)

		t.Log("a home that is down takes no other host out of the balancer")
		second.Stop()
		w.awaitPresent(2)
		<-time.After(15 * time.Second)
		for _, h := range []*hosttest.Host{first, third} {
			require.Equal(t, "502 ", visitShop(h))
			require.Equal(t, http.StatusOK, h.CheckReadiness())
		}

		t.Log("the table follows a restore, and a host without the site's labels keeps its ports closed")
		w.ends(w.restore(model.RestoreRequest{To: third.Name, OldHomeIsOff: true}), model.Live)
		w.awaitVisits(served, first, third)
		w.takeLabel(first)
		w.awaitVisits("0 ", first)
	})
}
