// This file tests every sequence in which two hosts and the coordinator can take the steps of a move, a restore or a
// change of the home, with faults.
//
// The planner, the orders and package home are the real ones. Any message may wait for ever, which is the same as its
// loss, because the next one replaces it. An order may also arrive late or twice.

package plan

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var exploredHosts = [2]string{"a", "b"}

// rows models the contents of the database.
type rows struct {
	Home                   home.Choice
	Request                record.HomeRequest
	live, running, waiting *record.Rollout
	Orders                 [2]record.Order
	Reports                [2]wire.Report
}

// world is one state of the explored model: the database, the hosts and the messages in flight. It is
// safe to copy, because the values that it points to are never modified.
type world struct {
	DB         rows
	Dump       *rows // a backup of the database, which is yet to be restored
	Generation uint64
	Hosts      [2]modelHost
	Late       [2]record.Order // older orders that may still arrive
	Snapshot   content
	Faults     int // the number of faults that may still happen

	violation string
	trail     *event
}

type event struct {
	before *event
	what   string
	host   string
}

func (e *event) String() string {
	if e == nil {
		return ""
	}
	return e.before.String() + "\n" + e.host + " " + e.what
}

// key returns a hash by which the search recognizes states that it has already visited. It first replaces
// the sequence numbers in all stamps by their ranks, because their absolute values do not matter.
func (w world) key() [sha256.Size]byte {
	for i := range w.Hosts {
		h := &w.Hosts[i]
		stamps := []*wire.Stamp{&w.DB.Orders[i].Stamp, &w.DB.Reports[i].Stamp, &w.Late[i].Stamp, &h.Stamp, &h.Disk.State.Stamp, &h.Order.Stamp}
		var used []uint64
		for _, s := range stamps {
			used = append(used, s.Seq)
		}
		slices.Sort(used)
		for _, s := range stamps {
			s.Seq = uint64(slices.Index(used, s.Seq))
		}
	}
	text, _ := json.Marshal(&w)
	for _, db := range []*rows{&w.DB, cmp.Or(w.Dump, &rows{})} {
		for i, r := range []*record.Rollout{db.live, db.running, db.waiting} {
			if r != nil {
				p := r.Progress
				text = fmt.Appendln(text, i, r.ID, r.Number, r.AbortedBy, p.Phase, p.Generation, p.OldHome, p.OldHomeStep, p.Snapshot)
			}
		}
	}
	return sha256.Sum256(text)
}

// plan stores the planner's next step, and reports whether there was one.
func (w *world) plan() bool {
	db := &w.DB
	e := &record.Environment{
		Name: "db/production", Settings: model.Settings{Hosts: []string{"db"}, Backup: &model.Backup{}}, Home: db.Home, HomeRequest: db.Request,
		LiveID: db.live.ID, Live: db.live, Served: db.live, Running: db.running, Orders: map[string]record.Order{}, Reports: map[string]wire.Report{},
	}
	if db.waiting != nil {
		e.Waiting = []record.Rollout{*db.waiting}
	}
	s := record.Snapshot{Now: noon, Environments: []*record.Environment{e}}
	for i, name := range exploredHosts {
		s.Hosts = append(s.Hosts, model.Host{
			Name: name, Labels: []string{"db"}, Present: !w.Hosts[i].Absent, LastSeen: new(noon.Add(-time.Hour)),
		})
		if e.Reports[name] = db.Reports[i]; db.Orders[i].Host != "" {
			e.Orders[name] = db.Orders[i]
		}
	}
	e.NoteSelected(s.Hosts)
	step := Each(s, Term{Generation: w.Generation, Epoch: 1, Feature: fsm.LatestFeature()})[0].Step()
	if chosen := step.After.Home; chosen.Request != db.Home.Request && chosen.Host == db.Request.Host {
		w.Hosts[slices.Index(exploredHosts[:], chosen.Host)].Disk.Volumes = requested
	}
	db.Home, db.live, db.running = step.After.Home, step.After.Live, step.After.Running
	if db.waiting = nil; e.Waiting != nil && step.After.Waiting[0].State == model.Waiting {
		db.waiting = &step.After.Waiting[0]
	}
	for i, name := range exploredHosts {
		h := &w.Hosts[i]
		h.Abandoned = h.Abandoned || h.Absent && db.confirmsOff() && slices.Contains(db.Home.Former, name)
		if j := slices.IndexFunc(step.Orders, func(o Order) bool { return o.Host == name }); j >= 0 {
			stamp := wire.Stamp{Generation: w.Generation, Epoch: 1, Seq: 1 + max(db.Orders[i].Seq, db.Reports[i].Stamp.Seq, h.Stamp.Seq, w.Late[i].Seq)}
			w.Late[i], db.Orders[i] = db.Orders[i], record.Order{Host: name, Wanted: step.Orders[j].Wanted, Stamp: stamp, StampedAt: noon}
		} else if slices.Contains(step.Done, name) {
			w.Late[i], db.Orders[i] = record.Order{}, record.Order{}
		}
	}
	return !step.Empty()
}

// confirmsOff reports whether an operator has confirmed that the old home host is off, so that the fleet need not wait for it.
func (db rows) confirmsOff() bool {
	return db.Request.ID != "" || db.live.Restore != nil && db.live.Restore.OldHomeIsOff
}

// serve simulates a write on each host whose port is open. It checks that at most one host serves, and never from empty or outdated volumes.
func (w *world) serve() {
	for i := range w.Hosts {
		h, other := &w.Hosts[i], &w.Hosts[1-i]
		switch {
		case h.Running != home.Service || h.Abandoned:
			continue
		case other.Running == home.Service && !other.Abandoned:
			w.violation = "two hosts serve"
		case h.Disk.Volumes == empty || h.Disk.Volumes == outdated:
			w.violation = "a host serves from empty or outdated volumes"
		}
		h.Disk.Volumes = current
		for _, c := range []*content{&w.Snapshot, &h.Disk.Aside, &h.Disk.Fetched, &other.Disk.Volumes, &other.Disk.Aside, &other.Disk.Fetched} {
			if *c == current {
				*c = outdated
			}
		}
	}
}

// bounds limits the faults that the state-space search injects, so that the number of states stays manageable.
type bounds struct {
	faults int
	// dumpsAtAnyStep lets the search back up the database at any step, instead of only at the start. A restore can happen at any step either way.
	dumpsAtAnyStep bool
}

// exploration is a breadth-first search, so the path to a violation is a shortest one.
type exploration struct {
	t *testing.T
	bounds
	rollouts map[string]record.OrderedRollout
	seen     map[[sha256.Size]byte]bool
	queue    []world
	happened map[string]bool
}

func (x *exploration) after(w world, what string, host string) world {
	x.happened[what], w.trail = true, &event{w.trail, what, host}
	return w
}

func (x *exploration) afterFault(w world, what string, host string) world {
	w.Faults--
	return x.after(w, what, host)
}

func (x *exploration) add(w world) {
	if w.serve(); w.violation != "" {
		x.t.Fatalf("%s after:%s", w.violation, w.trail)
	}
	for i := range w.Late {
		// Skip a delayed order that is older than the host's current one, because the host would refuse it.
		if w.Late[i].Stamp.Compare(w.Hosts[i].Stamp) < 0 || w.Faults == 0 {
			w.Late[i] = record.Order{}
		}
	}
	if key := w.key(); !x.seen[key] {
		x.seen[key], x.queue = true, append(x.queue, w)
	}
}

// pass simulates one iteration of the keeper's loop on host i. After each step that changes the disk
// or starts a process, it also explores what happens if the host crashes there.
func (x *exploration) pass(w world, i int) {
	for taken, lasting := w.Hosts[i].quickStep(); taken; taken, lasting = w.Hosts[i].quickStep() {
		if w.serve(); lasting && w.Faults > 0 {
			x.reboot(x.afterFault(w, "crashes between two stored steps", exploredHosts[i]), i)
		}
	}
	x.add(w)
}

func (x *exploration) reboot(w world, i int) {
	w.Hosts[i].boot()
	x.pass(w, i)
}

func (x *exploration) deliver(w world, i int, o record.Order) {
	w.Hosts[i].accept(o, o.Wire(x.rollouts))
	x.pass(w, i)
}

// progress adds to the search every state that the model can reach from w in one fault-free step. It reports whether there is such a state.
func (x *exploration) progress(w world) (moves bool) {
	if next := w; next.plan() {
		moves = true
		x.add(x.after(next, "plans "+string(cmp.Or(next.DB.running, &record.Rollout{}).Progress.Phase), "the coordinator"))
	}
	for i, name := range exploredHosts {
		if next := w; next.Hosts[i].slowStep(&next.Snapshot) {
			moves = true
			x.pass(x.after(next, "works", name), i)
		}
		h, order := &w.Hosts[i], w.DB.Orders[i]
		if next := w; h.Absent {
			moves, next.Hosts[i].Absent = true, false
			x.add(x.after(next, "connects", name))
			continue
		}
		if order.Host != "" && order.Stamp != h.Order.Stamp && order.Stamp.Compare(h.Stamp) >= 0 {
			moves = true
			x.deliver(x.after(w, "gets its order", name), i, order)
		}
		if next := w; h.Stamp != (wire.Stamp{}) && !reflect.DeepEqual(h.report(), w.DB.Reports[i]) {
			moves, next.DB.Reports[i] = true, h.report()
			x.add(x.after(next, "reports", name))
		}
	}
	return moves
}

// strike injects each possible fault, and adds the resulting states to the search.
func (x *exploration) strike(w world) {
	for i, name := range exploredHosts {
		x.reboot(x.afterFault(w, "reboots", name), i)
		next := x.afterFault(w, "loses its disk", name)
		if w.DB.Request.Host != name { // Do not wipe the disk of the host named in an `env home` request. That command accepts whatever data the host has.
			next.Hosts[i].Disk = disk{}
			x.reboot(next, i)
		}
		if w.Hosts[i].Disk.Record.Volumes != nil && w.Hosts[i].Disk.Swap == "" {
			next = x.afterFault(w, "loses its volumes", name)
			next.Hosts[i].Disk.Volumes = empty
			x.reboot(next, i)
		}
		if w.Hosts[i].Absent {
			continue
		}
		next = x.afterFault(w, "is cut off", name)
		next.Hosts[i].Absent = true
		x.add(next)
		for _, o := range []record.Order{w.Late[i], w.Hosts[i].Order} {
			if o.Host != "" {
				x.deliver(x.afterFault(w, "gets an order late or twice", name), i, o)
			}
		}
	}
	if r := w.DB.running; r != nil && r.AbortedBy == "" {
		next := x.afterFault(w, "aborts", "a person")
		next.DB.running = new(*r)
		next.DB.running.AbortedBy = "operator"
		x.add(next)
	}
	if w.Dump == nil && w.Generation == 1 && (x.dumpsAtAnyStep || w.trail == nil) {
		next := x.afterFault(w, "is dumped", "the database")
		next.Dump = new(w.DB)
		for i := range next.Dump.Orders { // Clear the sequence numbers in the dump. A restore starts a new generation, so they are never compared again.
			next.Dump.Orders[i].Seq, next.Dump.Reports[i].Stamp.Seq = 0, 0
		}
		x.add(next)
	}
}

func (x *exploration) run(start world) {
	x.reboot(start, 0)
	for ; len(x.queue) > 0; x.queue = x.queue[1:] {
		w := x.queue[0]
		if !x.progress(w) {
			x.judgeRest(w)
		}
		if w.Faults > 0 {
			x.strike(w)
		}
		if next := w; w.Dump != nil {
			next.DB, next.Dump, next.Generation = *w.Dump, nil, 2
			x.add(x.after(next, "is restored", "the database"))
		}
	}
}

// judgeRest checks that at most one host serves once the system is at rest: both hosts are connected and all
// messages are delivered. This must hold even if the operator told the fleet to continue without one of the hosts.
func (x *exploration) judgeRest(w world) {
	if w.Hosts[0].Running == home.Service && w.Hosts[1].Running == home.Service {
		x.t.Fatalf("two hosts serve for good after:%s", w.trail)
	}
	if i := slices.Index(exploredHosts[:], w.DB.Home.Host); w.DB.Home.Number > 1 && w.Hosts[i].Running == home.Service {
		x.happened["the new home serves"] = true
	}
}

// servedByA returns a world in which host a is the home, and host b has outdated volumes.
func servedByA() world {
	w := world{Generation: 1}
	w.DB.Home = home.Choice{Host: "a", Number: 1, Generation: 1, Stored: true}
	w.DB.live = &record.Rollout{ID: "first", Instance: "first", Action: model.Deploy, State: model.Live, Number: 1, Selector: []string{"db"}}
	w.Hosts[0].Disk = disk{
		Volumes: current, State: keeperState{Stamp: wire.Stamp{Generation: 1}, Decision: "first", Base: "first", Number: 1, Ended: true},
		Record: home.Record{Home: wire.Home{Host: "a", Number: 1, Here: true}, Volumes: map[string]home.Volume{"rows": {Inode: 1, Filled: true}}},
	}
	w.Hosts[1].Disk.Volumes = outdated
	w.Hosts[0].boot()
	w.plan()
	w.DB.Reports[0] = w.Hosts[0].report()
	return w
}

func TestRestoresAndMovesStaySafeUnderEveryFaultSequence(t *testing.T) {
	sample.Long(t)
	for _, b := range sample.Of(bounds{faults: 1}, bounds{faults: 1, dumpsAtAnyStep: true}, bounds{faults: 2}) {
		t.Run(fmt.Sprintf("%+v", b), func(t *testing.T) { exploreRequests(t, b) })
	}
}

func exploreRequests(t *testing.T, b bounds) {
	for name, restore := range map[string]*record.Restore{
		"a move":                         {Action: model.Move, To: "b"},
		"a restore on the home":          {Action: model.Restore, To: "a"},
		"a restore on another host":      {Action: model.Restore, To: "b"},
		"a restore without the old home": {Action: model.Restore, To: "b", OldHomeIsOff: true},
		"a new home without a copy":      nil,
	} {
		t.Run(name, func(t *testing.T) {
			w := servedByA()
			w.Faults = b.faults
			if restore == nil {
				w.DB.Request = record.HomeRequest{ID: "request", Host: "b", Replaces: 1, Generation: 1}
			} else {
				restore.Live, restore.Home, restore.Generation, w.Hosts[0].Absent = "first", 1, 1, restore.OldHomeIsOff
				w.DB.waiting = &record.Rollout{ID: "next", Instance: "next", Action: restore.Action, State: model.Waiting, Selector: []string{"db"}, Restore: restore}
			}
			if w.Hosts[0].Absent { // An absent host already counts as one of the two faults that the search allows.
				w.Faults = 1
			}
			x := exploration{t: t, bounds: b, seen: map[[sha256.Size]byte]bool{}, happened: map[string]bool{}, rollouts: map[string]record.OrderedRollout{
				"first": {ID: "first", Instance: "first", Revision: &model.Revision{}},
				"next":  {ID: "next", Instance: "next", Revision: &model.Revision{}, Restore: restore},
			}}
			x.run(w)
			t.Logf("%d states with up to %d faults", len(x.seen), w.Faults)
			for _, what := range []string{
				"the new home serves", "crashes between two stored steps", "loses its disk", "loses its volumes", "is cut off", "gets an order late or twice", "is restored",
			} {
				require.True(t, x.happened[what], what)
			}
		})
	}
}
