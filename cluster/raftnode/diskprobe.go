// The disk probe. An idle Raft writes nothing, so without a probe a hung disk would show only when a vote needs it.

package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/vitals"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const probeInterval = 2 * time.Second

// diskProbe holds the probe that is running and the result of the last one.
type diskProbe struct {
	running timer
	last    atomic.Pointer[vitals.Probe]
}

func (p *diskProbe) result() vitals.Probe {
	if r := p.last.Load(); r != nil {
		return *r
	}
	return vitals.Probe{}
}

// probeLoop probes the disk while the cluster has other members. The watchdog does not time a probe: a node with a
// hung disk still answers heartbeats, and may be what keeps the leader's majority.
func (n *Node) probeLoop() {
	tick := tasks.NewTicker(probeInterval)
	defer tick.Stop()
	for !n.life.closed() {
		var result vitals.Probe
		if len(n.replica.view().Members) > 1 {
			began := n.cfg.Now()
			n.probe.running.start(began)
			result.Err = n.cfg.ProbeDisk()
			result.Took = max(time.Nanosecond, n.cfg.Now().Sub(began)) // 0 would mean that nothing was measured
		}
		n.probe.last.Store(&result)
		n.probe.running.stop()
		select {
		case <-n.life.running.Done():
		case <-tick.C:
		}
	}
}
