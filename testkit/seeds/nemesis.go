// This file implements the nemesis, the fault injector, which injects the faults of a schedule and undoes each when it is due.

package seeds

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/testkit/bubble"
)

const (
	// pollInterval is how often the fault injector checks for faults that are due, and for daemons that have exited.
	pollInterval = 50 * time.Millisecond
	// restartAfter is the delay before a daemon that has exited is restarted, as by a service manager.
	restartAfter = time.Second
)

// undo is a scheduled action that removes a fault.
type undo struct {
	at time.Time
	do func()
}

// nemesis executes a schedule. It runs on the goroutine of the test.
type nemesis struct {
	w     *world
	undos []undo
	asked chan func()   // functions to run on the test's goroutine
	cuts  map[*cut]bool // the partitions that are currently active
	lost  bool          // whether a disk has already been lost

	progress progress
}

// cut is one network partition: a set of blocked link directions, with their packet counts from before it began.
type cut struct {
	kind  Kind
	links map[[2]string]int
}

// run executes the schedule. Faults may still be active when it returns.
func (n *nemesis) run(steps []Step, length time.Duration) {
	begun := time.Now()
	n.progress.excuse()
	for time.Since(begun) < length {
		n.attend()
		n.checkProgress()
		for len(steps) > 0 && time.Since(begun) >= steps[0].At {
			n.inject(steps[0])
			steps = steps[1:]
		}
		<-time.After(pollInterval)
	}
}

// attend runs the queued functions, removes the injected faults whose time is up, and restarts daemons that have exited.
func (n *nemesis) attend() {
	for asked := true; asked; {
		select {
		case do := <-n.asked:
			do()
		default:
			asked = false
		}
	}
	now := time.Now()
	due := n.undos
	n.undos = nil
	for _, u := range due {
		if now.Before(u.at) {
			n.undos = append(n.undos, u)
			continue
		}
		u.do()
	}
	for _, node := range n.w.fleet.Nodes {
		reason := node.Ended()
		if reason == "" {
			continue
		}
		n.w.note("%s ended by itself: %s", node.Name, reason)
		n.w.ended++
		n.unhang(node)
		n.w.kill(node)
		n.after(restartAfter, func() { n.w.start(node) })
	}
}

// unhang makes a daemon's hung disk work again. The fault is added to the tally only if it blocked at least one write.
func (n *nemesis) unhang(node *bubble.Node) {
	ill := n.w.disks[node.Place()]
	if _, _, hung := ill.counts(); hung > 0 && ill.hanging() {
		n.w.tally.Add(HungLog, 1)
	}
	ill.release()
}

func (n *nemesis) after(d time.Duration, do func()) {
	n.undos = append(n.undos, undo{time.Now().Add(d), do})
}

// end removes all injected faults, and waits for the background work that they started, such as joins
// and membership changes. It restarts any daemon that exits during the wait.
func (n *nemesis) end() {
	for i := range n.undos {
		n.undos[i].at = time.Time{}
	}
	n.settle()
	done := make(chan struct{})
	go func() { // Waiting is safe now: all faults have been undone, so no new background work can start.
		n.w.side.Wait()
		close(done)
	}()
	for over := false; !over; {
		n.attend()
		<-time.After(pollInterval)
		select {
		case <-done:
			over = true
		default:
		}
	}
	n.settle()
}

// settle waits until every fault has been undone.
func (n *nemesis) settle() {
	for n.attend(); len(n.undos) > 0; n.attend() {
		<-time.After(pollInterval)
	}
}

// inject injects one fault.
func (n *nemesis) inject(s Step) {
	n.w.note("stroke: %s", s)
	if !slices.Contains([]Kind{shortPause, slowLinks, slowDisks, SlowLog, TokenRace, TokenExpiry}, s.Kind) {
		n.progress.excuse()
	}
	switch s.Kind {
	case shortPause, slowLinks:
		n.delay(s)
	case slowDisks:
		for _, d := range n.w.disks {
			n.slowDown(d, s)
		}
	case Cut, CutOneWay, Isolate, CutAgent:
		n.sever(s, n.victim(s))
	case Transfer, CutTransfer:
		n.handOver(s)
	case Stop, Kill, LoseDisk:
		n.takeDown(s)
	case KillAgent:
		n.killAgent(s)
	case SlowLog, FailingLog, HungLog:
		n.injectDiskFault(s)
	case CrashActor:
		n.crash(s)
	case TokenRace:
		twin := n.w.stranger()
		twins, thief := [2]*bubble.Stranger{twin, n.w.stranger(twin)}, n.w.stranger()
		n.w.side.Go(func() { n.w.raceForToken(n.w.ctx, twins, thief) })
	case TokenExpiry:
		late := n.w.stranger()
		n.w.side.Go(func() { n.w.redeemExpired(n.w.ctx, late) })
	}
}

// victim returns the running daemon that a step targets, or nil if none is running.
func (n *nemesis) victim(s Step) *bubble.Node {
	nodes := n.w.fleet.Nodes
	first := s.Who
	if s.Who == Leader {
		first = n.w.leader()
	}
	for i := range nodes {
		if node := nodes[(first+i)%len(nodes)]; node.Running() {
			return node
		}
	}
	return nil
}

// sever partitions a daemon for the duration of the step.
func (n *nemesis) sever(s Step, one *bubble.Node) {
	nodes := n.w.fleet.Nodes
	if one == nil {
		return
	}
	c := &cut{s.Kind, map[[2]string]int{}}
	both := func(a, b string) { c.links[[2]string{a, b}], c.links[[2]string{b, a}] = 0, 0 }
	other := nodes[(one.Place()+1+s.Other%(len(nodes)-1))%len(nodes)]
	switch s.Kind {
	case Cut:
		both(one.Address(), other.Address())
	case CutOneWay:
		c.links[[2]string{one.Address(), other.Address()}] = 0
		if s.Pick%2 == 0 {
			c.links = map[[2]string]int{{other.Address(), one.Address()}: 0}
		}
	case Isolate:
		for _, peer := range nodes {
			if peer != one {
				both(one.Address(), peer.Address())
			}
		}
	case CutAgent:
		agent := n.w.fleet.Agents[int(s.Pick%uint64(len(n.w.fleet.Agents)))]
		for _, node := range nodes {
			both(agent.Address(), node.AgentAddress())
		}
	}
	for l := range c.links {
		c.links[l] = n.w.fleet.Net.Stopped(l[0], l[1])
	}
	n.cuts[c] = true
	n.enforce()
	n.after(s.Lasts, func() {
		for l, before := range c.links {
			n.w.tally.Add(c.kind, n.w.fleet.Net.Stopped(l[0], l[1])-before)
		}
		delete(n.cuts, c)
		n.enforce()
	})
}

// enforce applies the partitions of all active faults to the network.
func (n *nemesis) enforce() {
	n.w.fleet.Net.HealAll()
	for c := range n.cuts {
		for l := range c.links {
			n.w.fleet.Net.CutOneWay(l[0], l[1])
		}
	}
}

// takeDown stops or kills a daemon, and restarts it after the step's duration. If the step loses the disk, a new node takes its place.
func (n *nemesis) takeDown(s Step) {
	node := n.victim(s)
	if node == nil || s.Kind == LoseDisk && n.lost {
		return
	}
	switch s.Kind {
	case Stop:
		node.Leave()
		n.after(s.Lasts, func() {
			n.w.tally.Add(Stop, 1)
			n.w.start(node)
		})
	case Kill:
		n.w.kill(node)
		n.after(s.Lasts, func() {
			n.w.tally.Add(Kill, 1)
			n.w.start(node)
		})
	case LoseDisk:
		n.lost = true
		n.w.kill(node)
		n.after(s.Lasts, func() { n.w.replace(node) })
	}
}

func (n *nemesis) killAgent(s Step) {
	agent := n.w.fleet.Agents[int(s.Pick%uint64(len(n.w.fleet.Agents)))]
	if !agent.Running() {
		return
	}
	agent.Kill()
	n.after(s.Lasts, func() {
		agent.Start()
		n.w.tally.Add(KillAgent, 1)
	})
}

// injectDiskFault temporarily makes a daemon's Raft storage slow, fail or hang. The storage holds the log, the term and vote, and the snapshots.
func (n *nemesis) injectDiskFault(s Step) {
	node := n.victim(s)
	if node == nil {
		return
	}
	ill := n.w.disks[node.Place()]
	_, failed, _ := ill.counts()
	switch s.Kind {
	case SlowLog:
		n.slowDown(ill, s)
	case FailingLog:
		ill.set(func(x *disk) { x.fail = s.Share })
		n.after(s.Lasts, func() {
			ill.set(func(x *disk) { x.fail = 0 })
			_, now, _ := ill.counts()
			n.w.tally.Add(FailingLog, now-failed)
		})
	case HungLog:
		ill.startHanging()
		n.after(s.Lasts, func() { n.unhang(node) })
	}
}

func (n *nemesis) slowDown(d *disk, s Step) {
	before, _, _ := d.counts()
	d.set(func(d *disk) { d.slow = s.By })
	n.after(s.Lasts, func() {
		d.set(func(d *disk) { d.slow = 0 })
		slowed, _, _ := d.counts()
		n.w.tally.Add(s.Kind, slowed-before)
	})
}

// delay makes a daemon look paused to the others by holding its packets, or makes its links slow.
func (n *nemesis) delay(s Step) {
	node, network := n.victim(s), n.w.fleet.Net
	if node == nil {
		return
	}
	before := network.Stats().Slowed
	if s.Kind == shortPause {
		network.Hold(node.Address(), s.Lasts)
		network.Hold(node.AgentAddress(), s.Lasts)
	} else {
		network.Lag(node.Address(), s.lag())
		n.after(s.Lasts, func() { network.Lag(node.Address(), 0) })
	}
	n.after(s.Lasts, func() { n.w.tally.Add(s.Kind, network.Stats().Slowed-before) })
}

// crash makes some actor, loop or worker of a daemon panic.
func (n *nemesis) crash(s Step) {
	node := n.victim(s)
	if node == nil {
		return
	}
	tree := node.Actors().Tree()
	for i := range tree {
		path := tree[(int(s.Pick%uint64(len(tree)))+i)%len(tree)].Path
		if node.Actors().Crash(path) == nil {
			n.w.note("%s: actor %s panics", node.Name, path)
			n.w.tally.Add(CrashActor, 1)
			return
		}
	}
}
