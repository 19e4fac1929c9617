// This file defines the agent's record of a lease. Its states are accepted, running, ended and acknowledged.

package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// phase is the state of a lease on the agent. A lease in phaseAccepted is dropped if the connection
// breaks. That is safe, because nothing has run yet and the daemon will offer it again.
type phase uint8

const (
	phaseAccepted phase = iota // The agent resends its acceptance until the daemon sends Start.
	phaseRunning
	phaseEnded // The agent resends the result until a daemon acknowledges it.
)

// lease is the agent's state of one lease. The mutex of leaseTable guards its fields.
type lease struct {
	attempt.Job // Until this process starts the job, only Job.Offer is set.

	phase    phase
	answered time.Time    // answered is when the agent first sent its acceptance of the job offer. The lease is valid for at least one TTL from that time.
	report   wire.Message // the Complete or Release message for the daemon
	reported bool         // the report was sent at least once
	silent   bool         // the attempt has ended without output, so no log is being shipped
	// Set once the job's start is synced to disk. Heartbeats extend the lease only after that, so the lease expires if the disk hangs.
	synced  atomic.Bool
	cancel  context.CancelCauseFunc // nil until the lease runs
	dropped bool                    // the agent lost the lease while it ran
	kill    *time.Timer             // This timer fires ahead of the agent's local deadline for the lease, by the configured Margin.
}

// end cancels a running lease with a cause. It ignores leases in other phases.
func (l *lease) end(cause error) {
	if l.phase == phaseRunning {
		l.cancel(cause)
	}
}

func answer(id string, v wire.Verdict) wire.Message {
	return wire.Message{Answer: &wire.Answer{Lease: id, Verdict: v}}
}

func entryOf(what journal.EntryKind, o wire.Offer) journal.Entry {
	return journal.Entry{What: what, Lease: o.Lease, Job: o.Job, Attempt: o.Attempt, Epoch: o.Epoch, Generation: o.Generation}
}

// finishEntry builds the journal entry with a lease's result, so that the agent can resend the result after a restart.
func finishEntry(o wire.Offer, report wire.Message, logBytes int64) journal.Entry {
	e := entryOf(journal.EntryFinish, o)
	e.LogBytes = logBytes
	if c := report.Complete; c != nil {
		e.Outcome, e.ExitCode, e.Duration, e.Reason = c.Outcome, c.ExitCode, c.Duration, c.Reason
	} else {
		e.Reason = report.Release.Reason
	}
	return e
}

// adopted rebuilds a lease after an agent restart, from the lease's last journal entry. If that entry
// has no job result, the agent gives the lease back to the daemon.
func adopted(e journal.Entry) *lease {
	l := &lease{phase: phaseEnded, silent: e.LogBytes == 0}
	l.Offer = wire.Offer{Lease: e.Lease, Job: e.Job, Attempt: e.Attempt, Epoch: e.Epoch, Generation: e.Generation}
	if e.What == journal.EntryFinish && e.Outcome != "" {
		l.report.Complete = &wire.Complete{
			Lease: e.Lease, Outcome: e.Outcome, ExitCode: e.ExitCode, Duration: e.Duration, Reason: e.Reason, LogBytes: e.LogBytes,
		}
	} else {
		l.report.Release = &wire.Release{Lease: e.Lease, Reason: "the agent exited while the job was running", Started: true}
	}
	return l
}
