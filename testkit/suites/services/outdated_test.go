// This file tests a host whose keeper is below the floor.

package services

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestOutdatedKeeperKeepsServingButGetsNoOrders(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		first := w.try(good, model.Live)
		<-time.After(time.Minute) // Let the watch pass.
		old := w.Hosts[2]
		old.HideCapability("closed-writes")
		old.Reboot()
		<-time.After(time.Minute)
		w.awaitPresent(2)
		require.Contains(t, w.finds("FY-SVC-079").Summary, old.Name)
		require.Contains(t, w.try(good, model.Refused).Reason, "absent hosts: "+old.Name)

		w.set(func(s *model.Settings) { s.Rollout.Absent = 1 })
		second := w.try(good, model.Live)
		w.serve(second.Version, w.Hosts[:2]...)
		<-time.After(10 * time.Minute)
		w.serve(first.Version, old)

		old.HideCapability("")
		old.Reboot()
		w.serve(second.Version, w.Hosts...)
		require.Zero(t, w.finding("FY-SVC-079"))
	})
}
