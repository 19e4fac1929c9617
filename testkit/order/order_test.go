// This file tests that the checker rejects each invalid ordering of trace events.

package order

import (
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// verdict is a testing.TB that records a failure instead of failing the test.
type verdict struct {
	testing.TB
	failed bool
}

func (v *verdict) Errorf(string, ...any) { v.failed = true }
func (v *verdict) FailNow()              { runtime.Goexit() }

func TestTraceCheckRejectsRevocationEventsInTheWrongOrder(t *testing.T) {
	right := []trace.Kind{trace.Grant, trace.Active, trace.LoopStart, trace.Inactive, trace.Cancel, trace.Invalidate, trace.Poison, trace.LoopEnd, trace.Terminated}
	refused := func(role fsm.Role, kinds []trace.Kind) bool {
		var events []trace.Event
		for i, kind := range kinds {
			events = append(events, trace.Event{Kind: kind, Role: role, Epoch: 1, Mono: int64(i + 1)})
		}
		v := &verdict{TB: t}
		var check sync.WaitGroup
		check.Go(func() { Require(v, events) })
		check.Wait()
		return v.failed
	}
	for _, role := range []fsm.Role{fsm.SchedulerLeader, fsm.FirstCustomRole} {
		require.False(t, refused(role, right))
		for _, late := range []trace.Kind{trace.LoopStart, trace.Inactive, trace.Cancel, trace.Invalidate, trace.LoopEnd} {
			wrong, i := slices.Clone(right), slices.Index(right, late)
			wrong[i], wrong[i+1] = wrong[i+1], wrong[i]
			require.True(t, refused(role, wrong), "%s: %v", role, wrong)
		}
	}
}
