// The watchdog for the disk and the state machine, which the library waits for without a timeout.

package raftnode

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// watch checks for hangs twenty times per StallLimit. The library sends heartbeats from separate goroutines, so
// without a watchdog a leader with a hung disk or state machine would keep its followers for ever and commit nothing.
//
//	a write hangs                 → exit: the store is unreliable (writes include snapshots, deletions and the high-water mark)
//	an apply hangs, not leading   → fail the node; it still stores the log and votes
//	an apply hangs, leading       → the same, and leadership.run transfers leadership
//	… and still leads after three election timeouts → exit
//
//	a leadership transfer hangs   → exit: the library refuses every proposal until it ends
//
// A hang is detected at most two checks after its limit.
func (n *Node) watch() {
	interval := max(n.cfg.StallLimit/20, time.Millisecond)
	tick := tasks.NewTicker(interval)
	defer tick.Stop()
	entry, vote, other := stall{timer: &n.replica.log.logWrite}, stall{timer: &n.replica.log.stableWrite}, stall{timer: &n.replica.log.otherWrites.timer}
	apply := stall{timer: &n.replica.machine.busy}
	handover := stall{timer: &n.lib.refusals}
	var leads time.Time // since when this node has led with a hung state machine
	for {
		select {
		case <-n.life.running.Done():
			return
		case <-tick.C:
		}
		now := n.cfg.Now()
		if d := max(entry.look(now, 2*interval), vote.look(now, 2*interval), other.look(now, 2*interval)); d > n.cfg.StallLimit {
			n.end(ExitStorage, ErrStoreStalled.Because("a write has been outstanding for %s", d.Round(time.Millisecond)))
			return
		}
		if d := n.lib.transferStall(&handover, now, 2*interval); d > n.leadership.transferLimit() {
			n.end(ExitHung, ErrHandoverStuck.Because("proposals have been refused for %s", d.Round(time.Millisecond)))
			return
		}
		d := apply.look(now, 2*interval)
		if d <= n.cfg.StallLimit {
			continue
		}
		e := ErrApplyStalled.Because("the state machine has not answered for %s", d.Round(time.Millisecond))
		n.life.fail(e)
		switch {
		case !n.lib.isLeader():
			leads = time.Time{}
		case leads.IsZero():
			leads = now
		case now.Sub(leads) > 3*n.cfg.Timers.ElectionTimeout:
			n.end(ExitHung, e)
			return
		}
	}
}

// end fails the node and exits the process. If Exit returns, end closes the transport. That is the only way to stop
// the heartbeats, because the library's main loop is hung.
func (n *Node) end(code int, e *cluster.Error) {
	n.life.exit(code, e)
	n.lib.closeTransport()
}
