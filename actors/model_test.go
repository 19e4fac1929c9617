// This file is a property-based test of the watcher and the supervisor together, with duplicated, lost, coalesced and
// late messages, and outdated views.

package actors

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// fakeService stands in for the Service of one role. It tracks what should run and what has been reported.
type fakeService struct {
	desired fsm.Epoch
	owed    map[fsm.Epoch]bool // owed holds the epochs for which a TreeEnded report is still expected. An epoch is added when Desired returns it.
	ended   map[fsm.Epoch]int
	failed  map[fsm.Epoch]bool

	answers []fsm.Epoch // the results of Desired so far
	late    []fsm.Epoch // outdated epochs that Desired will return before any new ones
	changes int         // how often the desired epoch has changed since Desired last returned
	seen    views
}

// views counts the anomalies that the test has injected into the results of Desired: reordering,
// merging and duplication. The test checks that each of them has occurred.
type views struct {
	back    int // results of Desired that were older than a previous result
	lower   int // the out-of-order results whose epoch also went down
	merged  int // results of Desired that combined several epoch changes
	doubled int // results that the watcher received twice
}

func (o *fakeService) Desired(role fsm.Role) cluster.Tree {
	if len(o.late) > 0 {
		old := o.late[0]
		o.late = o.late[1:]
		if old != o.answers[len(o.answers)-1] {
			o.seen.back++
			if old != 0 && old < slices.Max(o.answers) {
				o.seen.lower++
			}
		}
		return cluster.Tree{Role: role, Epoch: old}
	}
	if o.changes > 1 {
		o.seen.merged++
	}
	o.changes = 0
	o.answers = append(o.answers, o.desired)
	if o.desired != 0 && o.ended[o.desired] == 0 {
		o.owed[o.desired] = true
	}
	return cluster.Tree{Role: role, Epoch: o.desired}
}

// want sets the epoch whose role instance should run.
func (o *fakeService) want(e fsm.Epoch) {
	if e != o.desired {
		o.desired = e
		o.changes++
	}
}

func (o *fakeService) Report(_ fsm.Role, epoch fsm.Epoch, ev cluster.TreeEvent, _, _ string) {
	switch ev {
	case cluster.TreeEnded:
		delete(o.owed, epoch)
		o.ended[epoch]++
		if o.desired == epoch {
			o.want(0) // No role instance may be started under this epoch again.
		}
	case cluster.TreeFailed:
		o.failed[epoch] = true
	}
}

func (o *fakeService) Changes() (<-chan struct{}, func()) { return nil, func() {} }

func (o *fakeService) AcquireRole(context.Context, fsm.Role) (cluster.RoleGuard, error) {
	return cluster.RoleGuard{}, cluster.ErrNotOwner
}

func (o *fakeService) CurrentView(context.Context) (cluster.View, error) { return cluster.View{}, nil }

// supervision models the watcher, the supervisor's mailbox and the role's state. The test runs their steps one at a
// time.
type supervision struct {
	fakeService *fakeService
	state       *roleState
	told        request
	mailbox     []any // the watcher's messages, and the instanceEnded messages
	running     []*roleInstance
	started     map[fsm.Epoch]int
	stops       map[fsm.Epoch]int // how often each epoch's instance was told to stop
}

// look runs one tick of the watcher.
func (d *supervision) look() {
	next, messages := d.told.next(d.state.wanted(d.fakeService))
	d.told = next
	d.mailbox = append(d.mailbox, messages...)
}

// converge simulates what the role supervisor does on every message: it stops or starts a role instance to match the wanted epoch.
func (d *supervision) converge(t *rapid.T) {
	want := d.state.wanted(d.fakeService)
	switch step, old := d.state.decide(want); step {
	case stepPoison:
		d.stops[old.epoch]++
	case stepSpawn:
		grown := d.state.take(func() *roleInstance { return &roleInstance{state: d.state, epoch: want, over: make(chan struct{})} })
		require.NotNil(t, grown, "the role had no instance a moment ago")
		d.started[want]++
		d.running = append(d.running, grown)
	}
}

// end simulates that the instance and all of its loops have stopped.
func (d *supervision) end() {
	old := d.running[0]
	d.running = nil
	d.state.free(old)
	d.fakeService.Report(d.state.spec.Role, old.epoch, cluster.TreeEnded, "", "")
	d.mailbox = append(d.mailbox, &instanceEnded{old.epoch})
}

// These invariants must hold even if messages are lost or reordered. A role has at most one instance at a time, and at most one per epoch. Each
// instance is told to stop once. TreeEnded is reported once for every epoch that the Service has returned. The desired instance eventually runs.
func TestRoleStartsAtMostOncePerEpochDespiteLostOrReorderedMessages(t *testing.T) {
	done := map[string]int{}
	sample.Reaching(t, func(t *rapid.T) {
		d := &supervision{
			fakeService: &fakeService{owed: map[fsm.Epoch]bool{}, ended: map[fsm.Epoch]int{}, failed: map[fsm.Epoch]bool{}},
			state:       newRoleState(RoleSpec{Role: fsm.SchedulerLeader}), started: map[fsm.Epoch]int{}, stops: map[fsm.Epoch]int{},
		}
		var epoch fsm.Epoch
		// pick calls its callback with the index of a random message in the mailbox. It does nothing if the mailbox is empty.
		pick := func(t *rapid.T, do func(i int)) {
			if len(d.mailbox) > 0 {
				do(rapid.IntRange(0, len(d.mailbox)-1).Draw(t, "message"))
			}
		}
		drop := func(i int) { d.mailbox = append(d.mailbox[:i:i], d.mailbox[i+1:]...) }
		wants := func(e fsm.Epoch) {
			// Like the real cluster.Service, do not start a new epoch until the previous role instance has stopped.
			if e != 0 && len(d.fakeService.owed) > 0 {
				return
			}
			d.fakeService.want(e)
		}
		t.Repeat(map[string]func(*rapid.T){
			"a new epoch is wanted": func(*rapid.T) { epoch += fsm.Epoch(rapid.IntRange(1, 3).Draw(t, "gap")); wants(epoch) },
			"nothing is wanted":     func(*rapid.T) { wants(0) },
			"the watcher looks":     func(*rapid.T) { d.look() },
			"a view goes back": func(t *rapid.T) { // Make Desired return outdated epochs, each once or twice.
				if len(d.fakeService.answers) > 0 {
					old := rapid.SampledFrom(d.fakeService.answers).Draw(t, "older")
					d.fakeService.late = slices.Repeat([]fsm.Epoch{old}, rapid.IntRange(1, 2).Draw(t, "times"))
				}
			},
			"views are merged": func(*rapid.T) {
				wants(0)
				epoch++
				wants(epoch)
				wants(0)
				epoch++
				wants(epoch)
			},
			"a view comes twice": func(t *rapid.T) {
				d.fakeService.late = nil
				d.look()
				at := len(d.mailbox)
				d.look()
				require.Len(t, d.mailbox, at, "the same view asked for something again")
				d.fakeService.seen.doubled++
			},
			"the watcher is renewed": func(*rapid.T) { d.told = request{}; d.look() },
			// Messages arrive in any order.
			"a message comes":       func(t *rapid.T) { pick(t, func(i int) { drop(i); d.converge(t) }) },
			"a message comes twice": func(t *rapid.T) { pick(t, func(int) { d.converge(t) }) },
			"a message is lost":     func(t *rapid.T) { pick(t, drop) },
			"the supervisor is renewed": func(t *rapid.T) {
				d.converge(t) // This simulates the Started message.
			},
			"the tree ends": func(t *rapid.T) {
				if len(d.running) == 0 {
					return
				}
				d.end()
			},
			"": func(t *rapid.T) {
				require.LessOrEqual(t, len(d.running), 1)
				for e, n := range d.started {
					require.Equal(t, 1, n, "epoch %d was started again", e)
				}
				for e, n := range d.stops {
					require.Equal(t, 1, n, "epoch %d was told to end twice", e)
				}
				for e, n := range d.fakeService.ended {
					require.Equal(t, 1, n, "the end of epoch %d was reported again", e)
				}
			},
		})
		// Drop all pending messages. The watcher's next ticks must still bring the role to the right state.
		d.mailbox, d.fakeService.late = nil, nil
		for range 4 {
			d.told = request{}
			d.look()
			d.converge(t)
			if len(d.running) > 0 && (d.running[0].epoch != d.fakeService.desired || d.stops[d.running[0].epoch] > 0) {
				d.end() // Once a role instance is told to stop, it must stop, even if that decision came from an outdated view.
			}
		}
		if d.fakeService.desired == 0 {
			require.Empty(t, d.running)
			require.Empty(t, d.fakeService.owed)
		} else {
			require.Len(t, d.running, 1)
			require.Equal(t, d.fakeService.desired, d.running[0].epoch)
		}
		// Once the node stops, no role instance may start, and TreeEnded must have been called for every epoch.
		old, late := d.state.close()
		if late != 0 {
			d.state.decline(d.fakeService, late)
		}
		require.Equal(t, len(d.running) == 1, old != nil)
		if old != nil {
			d.end()
		}
		wants(epoch + 1)
		d.look()
		d.converge(t)
		require.Empty(t, d.running)
		require.Empty(t, d.fakeService.owed)
		done["trees"] += len(d.started)
		done["told to end"] += len(d.stops)
		done["epochs without a tree"] += len(d.fakeService.ended) - len(d.started)
		done["views back"] += d.fakeService.seen.back
		done["views lower"] += d.fakeService.seen.lower
		done["views merged"] += d.fakeService.seen.merged
		done["views doubled"] += d.fakeService.seen.doubled
	}, sample.Uncounted(done, "trees", "told to end", "epochs without a tree", "views back", "views lower", "views merged", "views doubled"))
	t.Log(done)
}
