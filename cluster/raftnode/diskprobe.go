// This file probes the disk. An idle Raft node writes nothing, so without a probe a hung disk would go unnoticed until
// a vote needs it.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const probeInterval = 2 * time.Second

// diskProbe makes a small synced write at regular intervals, and records how long it takes.
type diskProbe struct {
	// running measures the duration of the probe that is in progress.
	running timer
	last    atomic.Pointer[vitals.Probe]
}

// result returns the result of the last probe that finished, or a zero one if none has.
func (p *diskProbe) result() vitals.Probe {
	if r := p.last.Load(); r != nil {
		return *r
	}
	return vitals.Probe{}
}

// run periodically probes the disk of replica r, except while this node is the cluster's only member. A hung probe deliberately
// does not trigger the watchdog. A node with a hung disk still answers heartbeats, and the leader may need it for a majority.
func (p *diskProbe) run(r *replica) {
	tick := tasks.NewTicker(probeInterval)
	defer tick.Stop()
	for !r.life.closed() {
		var result vitals.Probe
		began, alone := r.cfg.Now(), len(r.view().Members) <= 1
		if !alone {
			p.running.start(began)
			result.Err = r.cfg.ProbeDisk()
			result.Took = max(time.Nanosecond, r.cfg.Now().Sub(began)) // Report at least 1 ns, because 0 would mean that nothing was measured.
		}
		lost := r.store.LostFile()
		r.lostFile.Store(&lost)
		if !alone { // A cluster's only member keeps working despite a disk fault, because no other node could take over.
			result.LostFile = lost
		}
		p.last.Store(&result)
		p.running.stop()
		select {
		case <-r.life.running.Done():
		case <-tick.C:
		}
	}
}
