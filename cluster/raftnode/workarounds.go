// This file contains the workarounds for defects and omissions in the Raft library's API. Each one says which upstream
// change would make it unnecessary. The workarounds that are part of the log store are in installed.go.

package raftnode

import (
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
)

// wait blocks until a future resolves or the library has stopped. A stopped library never resolves the futures that it
// had queued or was about to apply.
//
// A future stops waiting when its ShutdownCh is closed, but the library sets that field on only some futures. On the
// others it belongs to an unexported type, so wait sets it by reflection. This can be removed when the library sets
// ShutdownCh on every future.
func (l *library) wait(f raft.Future) error {
	if field := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); field.CanSet() && field.IsNil() {
		field.Set(reflect.ValueOf(l.stopped))
	}
	return f.Error()
}

var errFixedLease = errors.New("the leader's lease cannot be changed in this version of the Raft library")

// setTimers changes the timers of the running library. Only one goroutine may call it.
//
// ReloadConfig cannot change the lease, and a leader that resumes after a pause longer than its lease steps down no
// matter how long its followers would have waited. The library reads all three timers from its stored configuration at
// every use, so setTimers replaces that configuration by reflection. This is safe because the lease decides only when
// a leader steps down; no read or write relies on it. The reflection can be removed when ReloadableConfig includes
// LeaderLeaseTimeout.
func (l *library) setTimers(t adaptive.Timers) error {
	l.heartbeatTimeout.Store(int64(t.Heartbeat))
	if stored := l.storedSettings(); stored != nil {
		if settings, ok := stored.Load().(raft.Config); ok {
			settings.HeartbeatTimeout = t.Heartbeat
			settings.ElectionTimeout = t.Election
			settings.LeaderLeaseTimeout = t.Lease
			stored.Store(settings)
			return l.shortenCampaign(stored, settings)
		}
	}
	// The field was not found, so fall back to ReloadConfig. A program that embeds Forgeyard may use a version of the Raft library that stores its
	// configuration differently.
	settings := l.raft.ReloadableConfig()
	settings.HeartbeatTimeout = t.Heartbeat
	settings.ElectionTimeout = t.Election
	return errors.Join(errFixedLease, l.raft.ReloadConfig(settings))
}

// shortenCampaign restarts a candidate's election timer if the election timeout has fallen to half of what the timer may
// have been started with. Otherwise a campaign that began on a hung disk would wait for up to 32 s after the disk has
// recovered. Smaller changes are ignored, because each restart also postpones the next campaign.
//
// The library restarts that timer only when ReloadConfig lowers the heartbeat timeout, so shortenCampaign raises the
// stored one by a nanosecond first. This can be removed when ReloadConfig also reacts to a lower election timeout.
func (l *library) shortenCampaign(stored *atomic.Value, settings raft.Config) error {
	candidate := l.raft.State() == raft.Candidate
	if candidate && 2*settings.ElectionTimeout > l.campaignTimeout {
		l.campaignTimeout = max(l.campaignTimeout, settings.ElectionTimeout)
		return nil
	}
	l.campaignTimeout = settings.ElectionTimeout
	if !candidate {
		return nil
	}
	wanted := l.raft.ReloadableConfig()
	settings.HeartbeatTimeout++
	stored.Store(settings)
	return l.raft.ReloadConfig(wanted)
}

// storedSettings uses reflection to get the unexported field "conf" of raft.Raft, which holds its
// configuration. It returns nil if this version of the library has no such field.
func (l *library) storedSettings() *atomic.Value {
	field := reflect.ValueOf(l.raft).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return nil
	}
	return (*atomic.Value)(field.Addr().UnsafePointer())
}

// isStaleConfiguration reports whether the Raft library refused a membership change because another change
// came first. It matches the error's text. Use errors.Is instead if the library ever exports this error.
func isStaleConfiguration(err error) bool {
	return strings.Contains(err.Error(), "configuration changed since")
}

// lastPosition returns the term and index of the last entry, which is in the log or in a snapshot. It
// has to parse the Raft library's statistics, because the library has no accessor for that term.
func (l *library) lastPosition() early.Position {
	stats := l.raft.Stats()
	number := func(key string) uint64 {
		v, err := strconv.ParseUint(stats[key], 10, 64)
		if err != nil {
			return 0 // Treat an unparsable value as 0. Understating this node's log position is safe, but overstating it is not.
		}
		return v
	}
	log := early.Position{Term: number("last_log_term"), Index: number("last_log_index")}
	if snapshot := number("last_snapshot_index"); snapshot > log.Index {
		return early.Position{Term: number("last_snapshot_term"), Index: snapshot}
	}
	return log
}

// noteRefusal measures how long a leadership transfer has been blocking Raft proposals. It starts the
// stopwatch l.refusals at the first ErrLeadershipTransferInProgress, and stops it on any other result.
func (l *library) noteRefusal(err error) {
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		l.refusals.startIfStopped(l.cfg.Now())
		return
	}
	l.refusals.stop()
}

// transferStall returns how long this leader has been refusing entries because of a leadership transfer. The meter s
// must measure l.refusals, and maxStep is passed on to it.
//
// If a leader steps down during a transfer, the library's transfer goroutine can block in two places. It can wait for
// the reply to TimeoutNow, which our transport times out. Or it can send to a replication goroutine that has exited,
// which blocks forever. The "transfer in progress" flag then stays set in later terms too, and only a restart clears
// it, so the watchdog exits the process. This can be removed when hashicorp/raft#696 is fixed.
func (l *library) transferStall(s *stall, now time.Time, maxStep time.Duration) time.Duration {
	d := s.check(now, maxStep)
	if d > 0 && !l.inLeaderState() {
		l.refusals.stop()
		return 0
	}
	if d > maxStep {
		// Test whether the leadership transfer still blocks new log entries, by submitting a Raft barrier. An
		// idle leader submits nothing else, so it would never notice that the transfer has finished.
		l.calls.Go(func() { _ = l.barrier() })
	}
	return d
}
