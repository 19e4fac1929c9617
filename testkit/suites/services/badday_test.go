// This file has a randomized test of the rollout planner together with the hosts' keepers. Each seed
// produces several overlapping faults and user requests.

package services

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var badDays = flag.Int("bad-days", 1, "how many seeds TestRolloutsAndTasksStayCorrectUnderRandomFaults tries")

// firstSeed is a seed whose faults exercise manual rollbacks (rule 1), automatic rollbacks (rule 2) and a hung keeper (rule 4).
const firstSeed = 5

const (
	migrates = "before: [true, take=6s, ignore-sigterm]\ntimeout: 10s\n" + good
	// migratesLong is a service.yaml with a slow migration. The migration takes longer than record.TokenTTL, the 30 s after
	// which a host without new orders reverts a rollout. It also ignores SIGTERM, so stopping it takes the whole drain time.
	migratesLong = "before: [true, take=50s, ignore-sigterm]\ntimeout: 55s\ndrain: 20s\nrun: [serve]\nhealth: {steady: 500ms}"
	crashes      = "run: [serve, exit-at-start]" + probed
	answers500   = "run: [serve, answer-500]" + probed
)

// follow makes the environment follow shop/stable.
func (w *world) follow(change func(*model.Settings)) {
	w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{}, nil)
	w.set(func(s *model.Settings) { s.Follow = "shop/stable"; change(s) })
}

// push creates a release with the given service file, promotes it to shop/stable, and waits until the channel points to it.
func (w *world) push(service string) (version string) {
	version = w.release(service)
	w.via.Call(http.MethodPost, "/v1/channels/shop/stable/promote", release.PromoteRequest{Version: version}, nil)
	w.Await("it is published", func() bool { return w.count(`SELECT count(*) FROM forge.channels WHERE version = $1`, version) == 1 })
	return version
}

// within reports whether the function ok returns true within the duration limit.
func within(limit time.Duration, ok func() bool) bool {
	for begun := time.Now(); !ok(); <-time.After(500 * time.Millisecond) {
		if time.Since(begun) > limit {
			return false
		}
	}
	return true
}

func answer(h *hosttest.Host) string { _, version := h.Request(production); return version }

// watchBefores fails the test if two hosts ever run `before` at once.
func (w *world) watchBefores() (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var watching sync.WaitGroup
	watching.Go(func() {
		for ; ctx.Err() == nil; <-time.After(100 * time.Millisecond) {
			if len(slices.DeleteFunc(slices.Clone(w.Hosts), func(h *hosttest.Host) bool { return !h.RunsBefore(production) })) > 1 {
				w.t.Error("before runs on two hosts at once")
				return
			}
		}
	})
	return func() { cancel(); watching.Wait() }
}

// day is the state of one randomized test. It generates random events for a service, and tracks which version must end up live.
type day struct {
	*world
	*rand.Rand
	impaired map[*hosttest.Host]string
	whole    bool   // true if each service also has a worker and a task
	wanted   string // the version that must be live in the end; "" if that depends on timing
}

func TestRolloutsAndTasksStayCorrectUnderRandomFaults(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for seed := uint64(firstSeed); seed < firstSeed+uint64(*badDays); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				defer w.watchBefores()()
				defer w.watchTasks()()
				d := &day{world: w, whole: seed%2 == 1, Rand: rand.New(rand.NewPCG(seed, 41)), impaired: map[*hosttest.Host]string{}}
				w.follow(func(s *model.Settings) {
					s.Rollout = model.Policy{Absent: int(seed % 2), Watch: new(model.Duration(time.Minute))}
				})
				for range 2 {
					w.serve(d.push(good), w.Hosts...)
				}
				for range 3 {
					d.round()
				}
				w.requireEachDueTimeOnce()
			})
		})
	}
}

var onlyProcess = regexp.MustCompile(`run: (.*)\nhealth: (.*)`)

func (d *day) push(service string) (version string) {
	if d.whole {
		service = withWorker(service) +
			"\ntasks: {bill: {run: [true, take=40s], cron: '* * * * *', timeout: 45s}}"
	}
	return d.world.push(service)
}

func (d *day) round() {
	sour := ""
	if d.IntN(3) == 0 {
		sour = d.push(answers500)
		d.t.Log("push of one that answers 500:", sour)
		d.Await("it is live", func() bool { return d.environment().Live.Version == sour })
		<-time.After(time.Second)
	}
	events := []func(){d.pushAny, d.impair, []func(){d.impair, d.pushAny, d.abort}[d.IntN(3)]}
	d.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, event := range events {
		event()
		<-time.After(time.Duration(d.IntN(3000)) * time.Millisecond)
	}
	switch draw := d.IntN(3); {
	case sour != "":
		d.watchRollsBack(sour)
	case draw == 0:
		d.rollBack()
	case draw == 1:
		d.pushAny()
		<-time.After(45 * time.Second) // Wait until a host that gets no new orders gives up the rollout, which takes record.TokenTTL.
	}
	d.heal()
}

func (d *day) pushAny() {
	service := []string{good, migrates, migrates, migratesLong, crashes}[d.IntN(5)]
	version := d.push(service)
	d.t.Logf("push %s: %.40q", version, service)
	if d.wanted = version; service == crashes {
		d.wanted = ""
	}
}

func (d *day) abort() {
	if r := d.environment().Latest; r != nil && d.api().Post(d.t.Context(), "/v1/rollouts/"+r.ID+"/abort", struct{}{}, nil) == nil {
		d.t.Log("abort", r.Version)
		d.wanted = ""
	}
}

// impair injects a random fault into one of the first two hosts. The last host stays healthy, so that
// the test can always see there what the coordinator has decided.
func (d *day) impair() {
	h, fault := d.Hosts[d.IntN(2)], []string{"absent", "hung", "full", "reboot"}[d.IntN(4)]
	if d.impaired[h] != "" {
		return
	}
	d.t.Log(h.Name, fault)
	switch d.impaired[h] = fault; fault {
	case "absent":
		d.Net.Isolate(h.Address())
	case "hung":
		h.HangKeeper(true)
	case "full":
		h.FillDisk(true)
	case "reboot":
		h.Reboot()
	}
}

func (d *day) soundHostsLeave(version string) bool {
	return !slices.ContainsFunc(d.Hosts, func(h *hosttest.Host) bool { return d.impaired[h] == "" && answer(h) == version })
}

// rollBack checks rule 1: despite any faults, a rollback is accepted, switches the healthy hosts, and runs no `before` command.
func (d *day) rollBack() {
	var r model.Rollout
	if d.count(`SELECT count(forge.rollback_target($1))`, production) == 0 {
		return
	}
	d.wanted = ""
	if err := d.api().Post(d.t.Context(), envPath+"/rollback", model.RolloutRequest{}, &r); err != nil {
		d.t.Errorf("rule 1: the rollback was refused: %v", err)
		return
	}
	d.t.Log("rollback to", r.Version)
	befores := func() int {
		ran := slices.Concat(d.Hosts[0].Ran(), d.Hosts[1].Ran(), d.Hosts[2].Ran())
		return len(slices.DeleteFunc(ran, func(c string) bool { return c != "before "+production+" "+r.Version }))
	}
	ran := befores()
	if !within(5*time.Second, func() bool { return answer(d.Hosts[2]) == r.Version }) {
		d.t.Errorf("rule 1: with %v, the rollback did not switch a sound host", d.impaired)
	}
	require.Equal(d.t, ran, befores(), "rule 1: a rollback ran before")
	d.wanted = r.Version // rule 3: the version that was chosen last stays live
}

// watchRollsBack checks rule 2: a version that answers every request with status 500 during its watch
// period is rolled back. It triggers the failure by sending that version its first requests.
func (d *day) watchRollsBack(sour string) {
	if !within(10*time.Second, func() bool { load(d.Hosts[2]); return d.environment().Live.Version != sour && d.soundHostsLeave(sour) }) {
		d.t.Errorf("rule 2: %s answers only 500 within its watch, and was not rolled back", sour)
	}
}

// heal removes the faults. It checks that the wanted version ends up live (rule 3), and that a host with a hung keeper counts as absent (rule 4).
func (d *day) heal() {
	for _, h := range d.Hosts {
		if d.impaired[h] == "hung" && !within(15*time.Second, func() bool {
			return d.count(`SELECT count(*) FROM forge.hosts h WHERE name = $1 AND forge.host_present(h)`, h.Name) == 0
		}) {
			d.t.Errorf("rule 4: the keeper of %s hangs, and it is present", h.Name)
		}
	}
	d.Heal()
	for _, h := range d.Hosts {
		h.HangKeeper(false)
		h.FillDisk(false)
	}
	clear(d.impaired)
	var e model.Environment
	if !within(5*time.Minute, func() bool {
		e = d.environment()
		return d.count(`SELECT count(*) FROM forge.rollouts WHERE finished_at IS NULL`) == 0 && (d.wanted == "" || e.Live.Version == d.wanted) &&
			!slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return !h.Present || !h.Current })
	}) {
		d.t.Errorf("rule 3: %q is wanted, %s is live, and the hosts are %+v", d.wanted, e.Live.Version, e.Hosts)
	}
	for _, h := range d.Hosts {
		workers := slices.DeleteFunc(h.Processes(production), func(p string) bool { return !strings.HasPrefix(p, "worker") })
		if d.whole && !slices.Equal(workers, []string{"worker.1 " + answer(h)}) {
			d.t.Errorf("%s serves %s beside %v", h.Name, answer(h), workers)
		}
	}
	require.False(d.t, e.Live.Undone, "rule 1: what is live is called undone")
	if !within(time.Minute, func() bool {
		<-time.After(3 * time.Second)
		return d.count(`SELECT count(*) FROM forge.channels WHERE version = $1`, d.environment().Live.Version) == 1 || d.finding("FY-SVC-025").Code != ""
	}) {
		d.t.Error("rule 3: the environment is behind its channel, and doctor is silent")
	}
	d.wanted = ""
}
