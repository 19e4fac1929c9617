// This file has a seeded property test for the host that holds a database's data (its home).
// It combines label changes, rollbacks, stops, reused names, restores of Forgeyard's own database, and host faults.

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

	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var crashingDatabase = strings.Replace(dumping, "[serve]", "[serve, exit-at-start]", 1)

// dataDay subjects a service that stores data to random events. None of the events is meant to discard
// data, so every acknowledged write must survive.
type dataDay struct {
	*world
	*rand.Rand
	settings    func(*model.Settings)
	restoreRows func() // restores Forgeyard's database to the last backup
}

func TestDatabaseServiceLosesNoRowUnderRandomFaults(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for seed := range uint64(max(*badDays, sample.Count(1, 3))) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				w.startDatabase(dumping)
				d := &dataDay{world: w, Rand: rand.New(rand.NewPCG(seed, 63)), settings: w.withBackup()}
				writer := w.startClient()
				events := d.events()
				d.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
				for round := range slices.Chunk(events, 4) {
					d.restoreRows = w.backUp()
					for _, e := range round {
						t.Log(e.name)
						e.happen()
						<-time.After(time.Duration(d.IntN(9000)) * time.Millisecond)
						d.requireServerHasEveryRow(writer)
					}
					writer.requireNoneLost(w, d.recover())
				}
			})
		})
	}
}

type dataEvent struct {
	name   string
	happen func()
}

// events returns the events to inject, with every kind at least once. The random seed affects only their order, timing and target hosts.
func (d *dataDay) events() []dataEvent {
	request := func(action model.Action) func() { return func() { d.ask("/"+string(action), model.RolloutRequest{}) } }
	move := dataEvent{"a move", func() {
		to := d.anyHost()
		d.giveLabel(to)
		d.ask("/move", model.MoveRequest{To: to.Name})
	}}
	restore := dataEvent{"a restore of Forgeyard's database", func() { d.recoverDatabase(d.restoreRows) }}
	return []dataEvent{
		move, move, move, move, restore, restore,
		{"the label moves", func() {
			for _, h := range d.Hosts {
				d.takeLabel(h)
			}
			d.giveLabel(d.anyHost())
		}},
		{"another host gets the label", func() { d.giveLabel(d.anyHost()) }},
		{"a deployment", func() { d.ask("/deploy", model.RolloutRequest{Version: d.release(dumping)}) }},
		{"a deployment that fails", func() { d.ask("/deploy", model.RolloutRequest{Version: d.release(crashingDatabase)}) }},
		{"a rollback", request(model.Rollback)},
		{"a stop", request(model.Stop)},
		{"the name is deleted and used again", func() {
			d.ask("/stop", model.RolloutRequest{})
			<-time.After(3 * time.Second)
			d.ask("/delete", struct{}{})
			d.set(d.settings)
			d.ask("/deploy", model.RolloutRequest{Version: d.release(dumping)})
		}},
		{"a host reboots", func() { d.anyHost().Reboot() }},
		{"a host is cut off", func() { d.Net.Isolate(d.anyHost().Address()) }},
		{"a backup", func() { d.ask("/tasks/"+model.BackupTask+"/run", struct{}{}) }},
	}
}

func (d *dataDay) anyHost() *hosttest.Host { return d.Hosts[d.IntN(len(d.Hosts))] }

// ask sends a POST request for the environment. An error is logged, and does not fail the test.
func (d *dataDay) ask(path string, in any) {
	if err := d.api().Post(d.t.Context(), envPath+path, in, nil); err != nil {
		d.t.Logf("refused: %.200s", err)
	}
}

func (d *dataDay) requireServerHasEveryRow(writer *client) {
	d.t.Helper()
	rows := writer.acknowledged(d.world)
	for _, h := range d.servers() {
		require.Subset(d.t, rowsOn(h), rows, h.Name)
	}
}

// recover removes the faults, and then does only what Forgeyard's messages advise. It restores the
// hosts' labels, confirms the home host, and specifies a version.
func (d *dataDay) recover() (home *hosttest.Host) {
	d.Heal()
	d.awaitPresent(len(d.Hosts))
	settled := func() bool { return d.count(`SELECT count(*) FROM forge.rollouts WHERE finished_at IS NULL`) == 0 }
	require.True(d.t, within(5*time.Minute, settled))
	d.set(d.settings)
	for _, h := range d.Hosts {
		d.giveLabel(h)
	}
	<-time.After(5 * time.Second)
	// Confirm the environment's recorded home host. That is safe because all hosts are connected, so no
	// other host can have become the home unnoticed.
	if e := d.environment(); slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return strings.Contains(h.Problem, "has lost how that ended") }) {
		d.via.Call(http.MethodPost, envPath+"/home", model.HomeRequest{Host: e.Data.Home}, nil)
		<-time.After(5 * time.Second)
	}
	var r model.Rollout
	d.via.Call(http.MethodPost, envPath+"/deploy", model.RolloutRequest{Version: d.release(dumping)}, &r)
	name := d.ends(r, model.Live).Receipt.Hosts[0].Name
	home = d.Hosts[slices.IndexFunc(d.Hosts, func(h *hosttest.Host) bool { return h.Name == name })]
	d.servedBy(home)
	return home
}
