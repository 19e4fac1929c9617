// This file converts an attempt's result to its report.

package attempt

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/outputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Causes with which an attempt's context is cancelled, besides those of package executor.
var (
	ErrCancelled = errors.New("cancelled by a client")
	ErrStopping  = errors.New("the agent is stopping")
	errTimeout   = errors.New("time limit")
)

// result records the stage that an attempt reached, and its outcome.
type result struct {
	executor.Exit
	began    bool   // true if any of the job's steps may have started
	waited   error  // waited is set if the attempt was interrupted while it was waiting for a daemon or the artifact store.
	unkept   string // why a declared output is missing
	cause    error  // why the attempt was cancelled, if that happened before its work ended
	logBytes int64
}

// exitedByItself reports whether the steps exited, with any status, instead of being killed.
func (r result) exitedByItself() bool {
	return r.Code != nil && r.cause == nil && r.Limit == "" && !r.Late
}

func (r result) succeeded() bool { return r.exitedByItself() && r.Err == nil && *r.Code == 0 }

// with returns a copy of r that records err, an error from before or after the job's steps. err may be nil. The copy also
// records ctx's cancellation cause as of now, so that a timeout or shutdown during the slow cleanup cannot change the result.
func (r result) with(ctx context.Context, err error) result {
	var ofJob *outputs.JobError
	switch {
	case errors.As(err, &ofJob):
		r.unkept = ofJob.Reason
	case transfer.IsTemporary(err):
		r.waited = err
	case err != nil:
		r.Err = err
	}
	r.cause = context.Cause(ctx)
	return r
}

// reportOf builds an attempt's report from its result and cancellation cause.
//
//	cause                         report
//	none                          Complete(succeeded, failed or error)
//	inputs could not be fetched   Release, since nothing ran
//	outputs could not be stored   Complete(error), since the job ran
//	time limit                    Complete(timeout)
//	cancelled                     Complete(cancelled)
//	deadline, stopping, dropped   Release, so that the job is queued again
//
// Both the agent and the task's supervisor enforce the lease's deadline. Whichever acts first sets the cause.
func reportOf(lease string, x result, took time.Duration) wire.Message {
	cause := x.cause
	release := func(reason string) wire.Message {
		return wire.Message{Release: &wire.Release{Lease: lease, Reason: store.Text(reason, wire.MaxReason), Started: x.began}}
	}
	c := &wire.Complete{Lease: lease, ExitCode: x.Code, Duration: took, LogBytes: x.logBytes}
	switch {
	case errors.Is(cause, ErrCancelled):
		c.Outcome, c.Reason = model.Cancelled, ErrCancelled.Error()
	case cause != nil && !errors.Is(cause, errTimeout):
		return release(cause.Error())
	case cause == nil && x.Late:
		return release(executor.ErrDeadline.Error())
	case cause != nil:
		c.Outcome, c.Reason = model.TimedOut, "killed at its time limit"
	case x.waited != nil && !x.began:
		return release(x.waited.Error())
	case x.waited != nil:
		c.Outcome, c.Reason = model.Errored, x.waited.Error()
	case x.Limit != "":
		c.Outcome, c.Reason = model.Failed, x.Limit
	case x.Err != nil:
		c.Outcome, c.Reason = model.Errored, x.Err.Error()
	case x.unkept != "":
		c.Outcome, c.Reason = model.Failed, x.unkept
	case x.Signal != "":
		c.Outcome, c.Reason = model.Failed, "ended by signal: "+x.Signal
		c.ExitCode = executor.SignalStatus(x.Signal)
	case x.Code == nil:
		c.Outcome, c.Reason = model.Errored, "the executor returned no exit status"
	case *x.Code != 0:
		c.Outcome, c.Reason = model.Failed, fmt.Sprintf("exit status %d", *x.Code)
	default:
		c.Outcome = model.Succeeded
	}
	if x.Step != "" && (c.Outcome == model.Failed || c.Outcome == model.TimedOut || c.Outcome == model.Errored) && x.unkept == "" && x.waited == nil {
		c.Reason = fmt.Sprintf("step %s: %s", x.Step, c.Reason)
	}
	c.Reason = store.Text(c.Reason, wire.MaxReason)
	return wire.Message{Complete: c}
}
