//go:build e2e

// This file tests that each failure of the fleet, and each recovery, is reported to a webhook.

package unattended

import (
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// roomy is a disk size just large enough to clear the artifact store's warning about low disk space.
const roomy = "420m"

// The scenarios wait for minutes and use little CPU, so they all run at once, whatever -parallel says.
func TestUnattendedFleetReportsItsFailures(t *testing.T) {
	var running sync.WaitGroup
	for name, test := range map[string]func(*testing.T){
		"dead daemon": deadDaemon, "lost quorum": lostQuorum, "dead PostgreSQL": deadPostgres, "coming failures": comingFailures,
		"expired host": expiredHost, "planned work": plannedWork, "full store": fullStore, "shared disk": sharedDisk,
	} {
		running.Go(func() { t.Run(name, test) })
	}
	running.Wait()
}

func deadDaemon(t *testing.T) {
	w := start(t, fleet.Options{}, roomy)
	leader, err := w.Leader(t.Context())
	require.NoError(t, err)
	require.NoError(t, leader.Kill())
	beats := w.beats.Load()
	w.hears(model.FleetFailing, "FY-CHECK-003 "+leader.Name+".*doctor --local")
	w.awaitBeatAfter(beats + 1) // Wait for two heartbeats, because one may already have been in flight.
	require.NoError(t, leader.Resume(t.Context()))
	require.NoError(t, w.WaitHealthy(t.Context()))

	// The ReleaseCoordinator role both sends notifications and handles promotions. Check that a hung
	// notification receiver does not block a promotion.
	require.Eventually(t, func() bool { return w.hangs.Load() > 0 }, promised, 100*time.Millisecond)
	w.sh("echo 1 >file; forgeyard release create app 1 --file file; forgeyard release channel set app/stable; forgeyard release promote app 1 --to stable --wait")
	w.hears(model.FleetMended, "FY-CHECK-003 "+leader.Name)
	require.Len(t, w.messages(), 2)
}

// outage injects and then repairs a fault that stops the whole fleet. It checks the notifications
// about both, and that no heartbeat is sent in between.
func (w *watched) outage(code string, fail, repair func()) {
	w.awaitBeatAfter(0)
	fail()
	beats := w.beats.Load()
	w.hears(model.FleetFailing, code) // This notification takes longer than a heartbeat interval, so the next line proves that the heartbeats have stopped.
	require.Equal(w.t, beats, w.beats.Load())
	repair()
	w.hears(model.FleetMended, code)
	w.awaitBeatAfter(beats)
	for _, message := range w.messages() {
		require.Contains(w.t, message, code)
	}
}

func lostQuorum(t *testing.T) {
	w := start(t, fleet.Options{}, roomy)
	b, c := w.Nodes()[1], w.Nodes()[2]
	w.outage("FY-CHECK-001",
		func() { require.NoError(t, errors.Join(b.Kill(), c.Kill())) },
		func() { require.NoError(t, errors.Join(b.Resume(t.Context()), c.Resume(t.Context()))) })
	require.Len(t, w.messages(), 2)
}

func deadPostgres(t *testing.T) {
	w := start(t, fleet.Options{}, roomy)
	w.outage("FY-CHECK-006", func() { require.NoError(t, w.StopPostgres(t.Context())) }, func() { require.NoError(t, w.StartPostgres(t.Context())) })
	require.LessOrEqual(t, len(w.messages()), 2*len(w.Nodes()))
}

func comingFailures(t *testing.T) {
	w := start(t, fleet.Options{Nodes: 1, Hosts: 1}, roomy)
	const renew = "forgeyard pki renew api/api.crt node-a/tls/node-a.crt agent-1/tls/agent-1.crt host-1/tls/host.crt"
	w.sh(`forgeyard pki issue api --host localhost --out api; head -c 170M /dev/zero >$STORE/ballast
		sed -i "s|^    data_dir|api: (tls: true, cert: File(\"$PWD/api/api.crt\"), key: File(\"$PWD/api/api.key\")),\n&|" node-a/forgeyard.ron`)
	_, err := pki.ExtendAuthorities(w.path("pki"), pki.Validity{NotAfter: time.Now().AddDate(0, 3, 0)})
	require.NoError(t, err)
	w.sh(renew + " --days 2; forgeyard token create ci --permission run.read --ttl 1m")
	require.NoError(t, w.Nodes()[0].Replace(t.Context(), scenario.Binary(t)))
	findings := []string{"FY-CHECK-049.*nearly full"}
	for _, subject := range []string{"node-a", "api/node-a", "agent/agent-1", "host/host-1", "authority", "api-authority"} {
		findings = append(findings, `FY-CHECK-026[^|]* `+subject+"[ ,]")
	}
	w.hears(model.FleetWarning, findings...)
	require.NotContains(t, strings.Join(w.messages(), "\n"), "token/ci", "it was meant to expire")
	w.sh("rm $STORE/ballast; forgeyard pki extend; " + renew)
	w.hears(model.FleetMended, findings...)
}

func expiredHost(t *testing.T) {
	w := start(t, fleet.Options{Nodes: 1, Hosts: 1}, roomy)
	w.sh(`forgeyard host label host-1 web; mkdir app; printf 'run: [sleep, "600"]\nhealth: {steady: 100ms}' >app/service.yaml
		printf 'name: app/live\nhosts: [web]\nrollout: {watch: 0s}' >env.yaml; forgeyard env set env.yaml
		forgeyard release create app 1 --file app; forgeyard env deploy app/live 1 --wait`)
	_, err := pki.Renew(w.path("pki"), w.path("host-1/tls/host.crt"), pki.Validity{NotAfter: time.Now().Add(30 * time.Second)})
	require.NoError(t, err)
	w.hears(model.HostLost, `host-1 is absent: its certificate expired on .*fleet renew`)
	require.Contains(t, w.sh("forgeyard host list"), "its certificate expired")
	require.Len(t, w.messages(), 1)
}

// plannedWork repeatedly replaces each daemon in turn and transfers leadership. It continues for
// longer than the delay after which a finding is reported.
func plannedWork(t *testing.T) {
	w := start(t, fleet.Options{}, roomy)
	for began := time.Now(); time.Since(began) < 2*time.Minute; {
		for _, n := range w.Nodes() {
			require.NoError(t, n.Replace(t.Context(), scenario.Binary(t)))
			require.NoError(t, w.WaitHealthy(t.Context()))
		}
		w.sh("forgeyard cluster transfer-leader --yes")
		w.awaitBeatAfter(w.beats.Load() + 1) // Wait for a second heartbeat, which comes a minute later.
	}
	require.Empty(t, w.messages())
}

func fullStore(t *testing.T) {
	w := start(t, fleet.Options{Nodes: 1}, "20m")
	w.sh(`head -c 10M /dev/urandom >file; forgeyard release create app 1 --file file; touch -d '3 days ago' $STORE/kept/sha256/*/*
		cat /dev/zero >$STORE/ballast || true`)
	w.hears(model.FleetFailing, "FY-CHECK-049.*the artifact store is full")
	w.sh("forgeyard release prune app --keep 0 --yes; forgeyard gc run; head -c 5M /dev/urandom >file; forgeyard release create app 2 --file file")
}

// sharedDisk fills the disk of one server, which holds the daemon, PostgreSQL, the artifact store and three environments.
func sharedDisk(t *testing.T) {
	disk := smallDisk(t, fleetFolder(t), "700m")
	require.NoError(t, os.Mkdir(disk+"/store", 0o700))
	w := startIn(t, fleet.Options{Nodes: 1, Hosts: 1}, disk, disk+"/store")
	aside := w.Hosts()[0].Dir() + "/environments/app/b/set-aside/R"
	w.sh(`forgeyard host label host-1 web; mkdir app; printf 'run: [sleep, "900"]\nhealth: {steady: 100ms}' >app/service.yaml
		forgeyard release create app 1 --file app
		for name in a b c; do
			printf "name: app/$name\nhosts: [web]\nrollout: {watch: 0s}" >env.yaml; forgeyard env set env.yaml; forgeyard env deploy app/$name 1 --wait
		done
		mkdir -p ` + aside + `; fallocate -l $(($(df --output=avail . | tail -1) - 120000))K ` + aside + `/rows`)
	w.hears(model.DiskLow, "nearly full.* used by: set-aside volumes of app/b .*sudo rm -r "+aside)
	require.Contains(t, w.sh("forgeyard cluster doctor || true"), "shares this disk")
	beats := w.beats.Load()
	w.awaitBeatAfter(beats + 1) // Wait for one more heartbeat, so that any notification about doctor's findings has time to arrive.
	w.sh("rm -r " + aside)
	w.hears(model.DiskMended, "app/a")
	require.Len(t, w.messages(), 2)
}
