// This file submits short jobs continuously and records the outcome of each submission.

package scenario

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/history"
)

// The background load generator submits trafficBatch more jobs whenever fewer than trafficLow jobs are queued.
const (
	trafficLow   = 60
	trafficBatch = 60
)

// Traffic keeps submitting jobs through all running daemons in turn, until stop is called or the test ends. Refused
// submissions are expected during a fault, and the next daemon is tried.
func (w *World) Traffic(t testing.TB) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			var queued int
			err := w.Query(ctx, `SELECT count(*) FROM forge.jobs WHERE state = 'queued'`, nil, &queued)
			if err == nil && queued < trafficLow {
				run, err := w.Submit(ctx, i, fleet.ShellRun("traffic", trafficBatch, "sleep 0.05"))
				if err == nil {
					w.mu.Lock()
					w.acked = append(w.acked, run.ID)
					w.mu.Unlock()
				}
			}
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
	stop = func() {
		cancel()
		work.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// Submit is like Fleet.Submit, but uses a new idempotency key and records the outcome, which Judge compares with the
// database.
func (w *World) Submit(ctx context.Context, i int, spec model.RunSpec) (model.Run, error) {
	return w.submitAs(ctx, uuid.New(), i, spec)
}

func (w *World) submitAs(ctx context.Context, key uuid.UUID, i int, spec model.RunSpec) (model.Run, error) {
	run, err := w.SubmitKeyed(ctx, i, key.String(), spec)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.told[key] = verdict(err)
	return run, err
}

// verdict converts the error of a submission to the outcome that its client observed.
func verdict(err error) history.Outcome {
	var refused *fleet.Refusal
	switch {
	case err == nil:
		return history.Acknowledged
	case errors.As(err, &refused):
		return history.Answered(refused.Status)
	}
	return history.Unknown
}
