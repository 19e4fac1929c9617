// This file tests what doctor and the notifications say of a full disk, of an environment without a host, and of a
// restart.

package services

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDoctorFailsForOutagesAndFullDisks(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.set(unwatched)
		version := w.deploy()
		for _, severity := range []health.Severity{health.SeverityWarning, health.SeverityWarning, health.SeverityFailure} {
			before := w.environment().Hosts[0].Restarts
			require.True(t, w.Hosts[0].KillProcess(production, version))
			w.Await("it is healthy again", func() bool { h := w.environment().Hosts[0]; return h.Healthy && h.Restarts > before })
			require.Equal(t, severity, w.finding("FY-SVC-020").Severity)
		}
		w.decide(model.Restart, "")

		w.set(func(s *model.Settings) { unwatched(s); s.Name, s.Listen = "shop/staging", ":8081" })
		(&pipeline{w: w, admin: true}).exits(0, "live", "env", "deploy", "shop/staging", version, "--wait")
		w.Hosts[1].FillDisk(true)
		full := w.finds("FY-SVC-031")
		require.Equal(t, health.SeverityFailure, full.Severity)
		require.Contains(t, full.Evidence, "web2: the disk of "+w.Hosts[1].Dir()+" is full")
		require.True(t, w.environment().Hosts[1].Disk.Full())
		var list model.HostList
		w.via.Call(http.MethodGet, "/v1/hosts", nil, &list)
		require.EqualValues(t, 100<<30, list.Hosts[0].Disks[0].Free)
		message := w.hears(release.DiskLow)[release.DiskLow]
		require.Regexp(t, "^web2: the disk .* used by: files outside Forgeyard's folders 200 GiB$", message.Cause)
		require.Equal(t, []string{production, "shop/staging"}, message.Environments)
		require.Empty(t, w.environment().Hosts[1].Disk.Contents, "they would name other environments")
		w.Hosts[1].FillDisk(false)
		require.Equal(t, "web2", w.hears(release.DiskLow, release.DiskMended)[release.DiskMended].Host)
		(&pipeline{w: w, admin: true}).exits(0, "stop", "env", "stop", "shop/staging", "--yes", "--wait")

		for _, h := range w.Hosts {
			require.Empty(t, w.finding("FY-SVC-028").Code)
			w.label(h.Name, model.LabelRequest{Remove: []string{rollouts.Label}})
		}
		down := w.finding("FY-SVC-028")
		require.Equal(t, health.SeverityFailure, down.Severity)
		require.Contains(t, down.Evidence, production+": no host has the labels")
		w.decide(model.Stop, "")
		require.Empty(t, w.finding("FY-SVC-028").Code)
	})
}

func TestOutageNotificationSuggestsAWorkingRestoreCommand(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.writeRow(w.Hosts[0], "backed-up")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.giveLabel(w.Hosts[1])
		w.Hosts[0].Stop()
		outage := w.hears(release.HostLost)[release.HostLost]
		require.True(t, outage.Down)
		require.Equal(t, &model.Problem{Code: outage.Code, Detail: outage.Cause, Fix: outage.Fix}, w.environment().Outage())
		require.Equal(t, outage.Fix, w.finding(outage.Code).Fix)
		operator := &pipeline{w: w, admin: true}
		for _, question := range []string{"status", "doctor"} {
			_, out := operator.try(t.Context(), "cluster", question)
			require.Regexp(t, "^DOWN - "+production, out)
		}

		_, command, _ := strings.Cut(outage.Fix, "forgeyard ")
		operator.exits(0, "", strings.Fields(command+" --yes --old-home-is-off")...)
		heard := w.hears(release.HostLost, release.EnvironmentRestored, release.HostMended)
		require.Regexp(t, "has restored the snapshot .+ on web2", heard[release.EnvironmentRestored].Cause)
		require.Equal(t, "still absent, or removed: web1", heard[release.HostMended].Cause)
	})
}
