// This file tests the monitoring of a live service after its watch period: failure notifications, request counts for the last hour, and restarts.

package services

import (
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// hears waits until the fleet has sent notifications of exactly the given kinds, and returns the newest of each kind.
func (w *world) hears(kinds ...release.News) map[release.News]release.Notification {
	w.t.Helper()
	var list release.NotificationList
	within(4*time.Minute, func() bool {
		<-time.After(5 * time.Second)
		w.via.Call(http.MethodGet, "/v1/notifications", nil, &list)
		return len(list.Notifications) >= len(kinds)
	})
	var heard []release.News
	newest := map[release.News]release.Notification{}
	for _, n := range slices.Backward(list.Notifications) {
		heard, newest[n.Kind] = append(heard, n.Kind), n
	}
	require.ElementsMatch(w.t, kinds, heard)
	return newest
}

func TestEachFailureAfterTheWatchPeriodSendsOneNotification(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		var today time.Time // the database's clock is years ahead of the test's
		require.NoError(t, w.sql.QueryRow(t.Context(), `SELECT coordination.clock()`).Scan(&today))
		w.storeCertificate(time.Until(today.AddDate(0, 0, 13)))
		w.set(func(s *model.Settings) { s.Domains, s.TLS = []string{ownName}, model.TLSOwn })
		bad := w.try("run: [serve, answer-500]"+probed, model.Live)
		w.Await("every host has reported that it serves", func() bool {
			return !slices.ContainsFunc(w.environment().Hosts, func(h model.HostStatus) bool { return !h.Current })
		})
		w.Net.Isolate(w.Hosts[2].Address())
		<-time.After(time.Minute + time.Second) // Wait past the watch period, and past the end of the minute in which the rollout finished.
		require.Equal(t, 50, load(w.Hosts[:2]...))
		failures := []release.News{release.ServiceFailing, release.HostLost, release.CertificateExpiring}
		heard := w.hears(failures...)
		require.Equal(t, "50 of its last 50 requests got no answer, or one of 500 or above", heard[release.ServiceFailing].Cause)
		require.Equal(t, bad.Version, heard[release.ServiceFailing].Version)
		require.Equal(t, "web3 is absent", heard[release.HostLost].Cause)
		require.Contains(t, heard[release.CertificateExpiring].Cause, "forgeyard domain set "+ownName)
		require.Equal(t, bad.ID, w.environment().Live.ID, "nothing is rolled back after the watch")

		w.Heal()
		w.awaitPresent(3)
		w.storeCertificate(time.Until(today.AddDate(0, 0, 15)))
		w.deploy()
		all := append(failures, release.ServiceMended, release.HostMended, release.CertificateReplaced)
		version := w.hears(all...)[release.ServiceMended].Version

		t.Log("a service that is healthy between its crashes")
		for range 3 {
			require.True(t, w.Hosts[1].KillProcess(production, version))
			<-time.After(2 * time.Second)
			w.serve(version, w.Hosts[1])
		}
		crashes := w.hears(append(all, release.ServiceFailing)...)[release.ServiceFailing]
		require.Equal(t, "its process was restarted 3 times within ten minutes on web2", crashes.Cause)

		t.Log("a stopped service has not recovered")
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.Await("the failure is forgotten", func() bool { return w.count(`SELECT count(*) FROM forge.conditions WHERE trouble <> ''`) == 0 })
		w.hears(append(all, release.ServiceFailing)...)
	})
}

func TestLosingAHostDuringItsFirstRolloutSendsANotification(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		r, resume := w.holdAt("", w.release(good))
		w.Net.Isolate(w.Hosts[2].Address())
		resume()
		w.ends(r, model.Live)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.host_reports WHERE host = 'web3' AND report->>'serving' <> ''`))
		require.Equal(t, "web3 is absent", w.hears(release.HostLost)[release.HostLost].Cause)
	})
}

func TestAllDaemonsShowTheSameStatisticsForTheLastHour(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.set(func(s *model.Settings) { s.Rollout.Watch = new(model.Duration(0)) })
		w.label("web1", model.LabelRequest{Add: []string{"role=worker"}})
		w.try(application("answer-500, only-on=web2", "die-after=8s"), model.Live)
		w.Await("every host serves", func() bool {
			return !slices.ContainsFunc(w.environment().Hosts, func(h model.HostStatus) bool { return !h.Current })
		})
		require.Nil(t, w.environment().LastHour)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.request_counts`), "nothing is stored without a request")

		t.Log("the rows of an earlier hour do not count, and are reused")
		w.exec(`INSERT INTO forge.request_counts SELECT 'shop/production', extract(minute FROM m), m, 1000, 1000, 1000, '{0,0,0,0,0,0,0,1000,0,0}'
		          FROM generate_series(0, 59) n, LATERAL (SELECT date_trunc('minute', coordination.clock()) - (60 + n) * interval '1 min') t (m)`)
		counted := func(n int64) func() bool {
			return func() bool { hour := w.environment().LastHour; return hour != nil && hour.Requests >= n }
		}
		for round := range int64(2) {
			require.Equal(t, 25, load(w.Hosts...))
			w.Await("the requests are counted", counted(75*(round+1)))
		}
		for _, w.via = range w.Nodes {
			hour := w.environment().LastHour
			require.Equal(t, "150 requests, 50 errors (33.3%)", hour.Counts())
			require.Equal(t, "mean 0.0 ms, p50 within 5 ms, p95 within 5 ms", hour.Latency())
		}
		require.Equal(t, 60, w.count(`SELECT count(*) FROM forge.request_counts`))

		w.Await("each worker's restarts are shown", func() bool {
			return regexp.MustCompile(`^worker\.1: \d+, worker\.2: \d+$`).MatchString(w.environment().Hosts[0].ProcessRestarts)
		})
		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.via.Call(http.MethodPost, envPath+"/delete", struct{}{}, nil)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.request_counts`))
	})
}
