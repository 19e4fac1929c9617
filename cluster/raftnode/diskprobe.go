// The disk probe. An idle Raft writes nothing, so without a probe a hung disk would show only when a vote needs it.

package raftnode

import (
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	probeInterval = 2 * time.Second
	// probeLimit is how long a probe may take before the disk counts as hung.
	probeLimit = 4 * time.Second
)

// diskProbe holds the probe that is running and the result of the last one.
type diskProbe struct {
	running timer
	last    atomic.Pointer[probeResult]
}

type probeResult struct {
	took time.Duration
	err  error
}

func (p *diskProbe) result() probeResult {
	if r := p.last.Load(); r != nil {
		return *r
	}
	return probeResult{}
}

// probeLoop probes the disk while the cluster has other members. The watchdog does not time a probe: a node with a
// hung disk still answers heartbeats, and may be what keeps the leader's majority.
func (n *Node) probeLoop() {
	tick := tasks.NewTicker(probeInterval)
	defer tick.Stop()
	for n.stop.Err() == nil {
		var result probeResult
		if len(n.machine.current().Members) > 1 {
			began := n.cfg.Now()
			n.probe.running.start(began)
			result.err = n.cfg.ProbeDisk()
			result.took = max(time.Nanosecond, n.cfg.Now().Sub(began)) // 0 would mean that nothing was measured
		}
		n.probe.last.Store(&result)
		n.probe.running.stop()
		select {
		case <-n.stop.Done():
		case <-tick.C:
		}
	}
}

// diskFault says why a vote could not be stored, given the last probe and how long the current one has run. A hang
// ends only with a probe that is quick enough, so that a disk that needs a minute for each write never looks sound.
func diskFault(last probeResult, running time.Duration, hadFault bool) string {
	switch {
	case running > probeLimit, hadFault && last.took > probeLimit:
		return "a write to its disk has not finished within " + probeLimit.String()
	case last.err != nil:
		cause := last.err
		if path, ok := errors.AsType[*fs.PathError](cause); ok {
			cause = path.Err // the file's name differs from probe to probe
		}
		return "a write to its disk has failed: " + cause.Error()
	}
	return ""
}
