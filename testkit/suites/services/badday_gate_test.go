// This file extends the property test in badday_test.go with a promotion gate, a secret, a certificate, a task and database restores.
// The fixture's default environment acts as staging. A second environment acts as production, and gets only versions that pass the gate.

package services

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	behindGate = "shop/customers"
	billing    = withSecret + "\ntasks: {bill: {run: [true, take=40s], cron: '* * * * *', timeout: 45s}}"
)

// gatedDay generates random events for a test of promotions through a gate. It tracks the shipped and
// rolled-back versions itself, because restoring the database erases their records.
type gatedDay struct {
	*day
	edge        *hosttest.Host // the only host of the environment that follows the gated channel
	rolledBack  map[string]bool
	shipped     map[string]bool
	certificate string // the last certificate that the fault-free host received
	restore     func()
}

func TestPromotionGateBlocksBadVersionsUnderRandomFaults(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for seed := uint64(firstSeed); seed < firstSeed+uint64(*badDays); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				d := &gatedDay{
					day:  &day{world: w, Rand: rand.New(rand.NewPCG(seed, 53)), impaired: map[*hosttest.Host]string{}},
					edge: w.StartHost("edge"), rolledBack: map[string]bool{}, shipped: map[string]bool{},
				}
				defer func(all []*hosttest.Host) { w.Hosts = all }(w.Hosts) // restore the list of hosts, so that the fleet stops all of them
				w.Hosts = w.Hosts[:3:3]
				defer w.watchTasks()()
				d.setUp()
				for round := range 3 {
					d.round(round == 0)
				}
				d.ship()
				require.NotEmpty(t, d.rolledBack, "no watch has failed")
			})
		})
	}
}

func (d *gatedDay) setUp() {
	d.writeSecretKey()
	d.store("sesame")
	d.edge.SetSecret(behindGate, "PASSWORD", "sesame")
	d.certificate = d.storeCertificate(90 * 24 * time.Hour)
	d.gate()
	d.follow(func(s *model.Settings) {
		s.Rollout.Watch, s.Domains, s.TLS = new(model.Duration(gatedWatch)), []string{ownName}, model.TLSOwn
	})
	d.label(d.edge.Name, model.LabelRequest{Add: []string{"edge"}})
	d.set(func(s *model.Settings) {
		s.Name, s.Hosts, s.Follow, s.Rollout.Watch = behindGate, []string{"edge"}, "shop/gated", new(model.Duration)
	})
	d.ship()
}

// offer releases a version of the test service that has the given defect, and requests its promotion
// to both the staging and the gated channel. It returns once the staging environment has that version.
func (d *gatedDay) offer(flaw string) release.Promotion {
	return d.pushToGate(strings.Replace(billing, "serve,", "serve, "+flaw+",", 1))
}

// ship promotes a healthy version, and asserts that it passes the promotion gate.
func (d *gatedDay) ship() {
	p := d.offer("sound")
	require.True(d.t, within(2*time.Minute, func() bool { d.check(); return d.shipped[p.Version] }), "%+v", d.promotion(p.ID))
}

// check reads the fleet's current state, and checks the invariants.
func (d *gatedDay) check() {
	var versions []string
	const rolledBackSQL = `
SELECT ARRAY(SELECT r.version FROM forge.rollouts r WHERE r.action = 'deploy' AND (
  r.id IN (SELECT undoes FROM forge.rollouts WHERE requested_by = 'watch')
  OR r.id IN (SELECT report->>'decision' FROM forge.host_reports WHERE report ? 'rejected')))`
	require.NoError(d.t, d.sql.QueryRow(d.t.Context(), rolledBackSQL).Scan(&versions))
	for _, version := range versions {
		d.rolledBack[version] = true
	}
	for _, version := range d.edge.Running(behindGate) {
		d.shipped[version] = true
	}
	for version := range d.rolledBack {
		require.False(d.t, d.shipped[version], "production has run %s, which staging rolled back during its watch", version)
	}
	require.True(d.t, len(d.shipped) == 0 || haveCertificate(d.certificate, d.Hosts[2]), "a host has gone back to an older certificate")
}

// pass lets time go by while it sends requests.
func (d *gatedDay) pass(span time.Duration) {
	for end := time.Now().Add(span); time.Now().Before(end); <-time.After(time.Second) {
		load(d.Hosts...)
		d.check()
	}
}

// round deploys a new version, and injects random faults during its watch period. If `worst` is true,
// the version fails on only one host, and that host is cut off from the daemons.
func (d *gatedDay) round(worst bool) {
	d.backUpAll()
	flaw := []string{"answer-500, only-on=web1", "die-after=15s, only-on=web2", "die-after=15s", "sound"}[d.IntN(4)]
	if worst {
		flaw = "answer-500, only-on=web1"
	}
	d.t.Log("push", d.offer(flaw).Version, flaw)
	events := []func(){d.impair, d.impair, d.backUpAll, d.mistypeSecret, d.renew, d.loseDatabase}
	d.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	if worst {
		d.impaired[d.Hosts[0]] = "absent"
		d.Net.Isolate(d.Hosts[0].Address())
		events = slices.Insert(events, 0, func() { d.pass(gatedWatch + 15*time.Second); d.Heal(); d.pass(20 * time.Second) })
	}
	for _, event := range events[:4] {
		event()
		d.pass(time.Duration(d.IntN(8)) * time.Second)
	}
	d.pass(gatedWatch + 10*time.Second)
	d.repair()
}

func (d *gatedDay) backUpAll() {
	d.t.Log("backup")
	d.restore = d.backUp("channels", "promotions", "publications")
}

func (d *gatedDay) loseDatabase() {
	d.t.Log("restore")
	d.check()
	d.recoverDatabase(d.restore)
}

func (d *gatedDay) renew() {
	d.t.Log("renewal")
	renewed := d.storeCertificate(90 * 24 * time.Hour)
	d.Await("the sound host has the renewal", func() bool { return haveCertificate(renewed, d.Hosts[2]) })
	d.certificate = renewed
}

func (d *gatedDay) mistypeSecret() {
	d.store("wrong sesame")
	d.t.Log("a wrong secret, and a restart:", d.api().Post(d.t.Context(), envPath+"/restart", model.RolloutRequest{}, nil))
}

// repair removes the injected faults, and then follows the manual's procedure after a restore. If
// hosts run a version that the database has lost, it deploys a version manually.
func (d *gatedDay) repair() {
	d.Heal()
	for _, h := range d.Hosts {
		h.HangKeeper(false)
		h.FillDisk(false)
	}
	clear(d.impaired)
	d.awaitPresent(4)
	d.store("sesame")
	d.pass(15 * time.Second)
	deploy := func(environment, version string) {
		var r model.Rollout
		d.via.Call(http.MethodPost, "/v1/environments/"+environment+"/deploy", model.RolloutRequest{Version: version}, &r)
		d.ends(r, model.Live)
	}
	const holding = `SELECT count(*) FROM forge.host_reports WHERE environment = $1 AND report ? 'holds'`
	if d.count(holding, production) > 0 {
		deploy(production, d.release(billing))
	}
	if d.count(holding, behindGate) > 0 {
		deploy(behindGate, d.edge.Running(behindGate)[0])
	}
	d.pass(5 * time.Second)
}
