// This file detects a hung disk, state machine or leadership transfer. The library waits for these without a timeout.

package raftnode

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// watchdog stops a node that hangs. The library sends heartbeats from separate goroutines, so without a watchdog a
// leader with a hung disk or state machine would keep its followers forever and commit nothing.
//
//	what hangs               reaction
//	a write                  Exit, because the store is unreliable. This includes snapshots, deletions and the high-water mark.
//	a leadership transfer    Exit, because the library refuses every proposal until the transfer finishes.
//	an apply                 Fail the node. It still stores the log and votes, but it transfers any leadership.
//	                         Exit if it is still the leader after three election timeouts.
//
// It checks twenty times per Config.StallLimit, and detects a hang at most two checks after the limit.
type watchdog struct {
	cfg        *Config
	life       *lifecycle
	lib        *library
	leadership *leadership

	interval                                           time.Duration
	logWrite, stableWrite, otherWrite, apply, transfer stall
	// leadingSince is when this node was first seen leading with a hung state machine, or zero.
	leadingSince time.Time
}

func newWatchdog(l *leadership) *watchdog {
	log := l.replica.log
	return &watchdog{
		cfg: l.cfg, life: l.life, lib: l.lib, leadership: l,
		interval:    max(l.cfg.StallLimit/20, time.Millisecond),
		logWrite:    stall{timer: &log.logWrite},
		stableWrite: stall{timer: &log.stableWrite},
		otherWrite:  stall{timer: &log.otherWrites.timer},
		apply:       stall{timer: &l.replica.machine.busy},
		transfer:    stall{timer: &l.lib.refusals},
	}
}

func (w *watchdog) run() {
	tick := tasks.NewTicker(w.interval)
	defer tick.Stop()
	for {
		select {
		case <-w.life.running.Done():
			return
		case <-tick.C:
		}
		if code, e := w.check(w.cfg.Now()); e != nil {
			w.life.exit(code, e)
			// This is reached only if Config.Exit returns, as it may in tests. Close the transport, so that the
			// node stops sending heartbeats as if it had exited.
			w.lib.closeTransport()
			return
		}
	}
}

// check returns an exit code and an error if the process must exit.
func (w *watchdog) check(now time.Time) (code int, e *cluster.Error) {
	step := 2 * w.interval
	if d := max(w.logWrite.check(now, step), w.stableWrite.check(now, step), w.otherWrite.check(now, step)); d > w.cfg.StallLimit {
		return ExitStorage, ErrStoreStalled.Because("a disk write has not finished after %s", d.Round(time.Millisecond))
	}
	if d := w.lib.transferStall(&w.transfer, now, step); d > w.leadership.transferLimit() {
		return ExitHung, ErrHandoverStuck.Because("a leadership transfer is stuck, so Raft proposals have been refused for %s", d.Round(time.Millisecond))
	}
	d := w.apply.check(now, step)
	if d <= w.cfg.StallLimit {
		return 0, nil
	}
	e = ErrApplyStalled.Because("the state machine has not answered for %s", d.Round(time.Millisecond))
	w.life.fail(e)
	switch {
	case !w.lib.inLeaderState():
		w.leadingSince = time.Time{}
	case w.leadingSince.IsZero():
		w.leadingSince = now
	case now.Sub(w.leadingSince) > 3*w.cfg.Timers.ElectionTimeout:
		return ExitHung, e
	}
	return 0, nil
}
