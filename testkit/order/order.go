// Package order checks the order of events in a process's trace. It compares timestamps exactly, so it needs virtual
// time.
package order

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// Require checks the complete trace of a stopped daemon process. For each role, the epochs must increase, and the
// loops of different epochs must never overlap. The shutdown steps of every epoch must be in the right order.
func Require(t testing.TB, events []trace.Event) {
	t.Helper()
	var roles []fsm.Role // Take the roles from the trace, so that an embedder's roles are checked too.
	for _, e := range events {
		if e.Role != 0 && !slices.Contains(roles, e.Role) {
			roles = append(roles, e.Role)
		}
	}
	for _, role := range roles {
		last, open := fsm.Epoch(0), map[fsm.Epoch]int{}
		granted := []fsm.Epoch{}
		for _, e := range events {
			if e.Role != role {
				continue
			}
			switch e.Kind {
			case trace.Grant:
				require.Greater(t, e.Epoch, last, "%s: epochs rise", role)
				last = e.Epoch
				granted = append(granted, e.Epoch)
				require.Empty(t, open, "%s: epoch %d was granted while loops ran", role, e.Epoch)
			case trace.LoopStart:
				open[e.Epoch]++
				require.Len(t, open, 1, "%s: epoch %d started a loop while another epoch's ran", role, e.Epoch)
				require.Equal(t, last, e.Epoch, "%s: a loop of an old epoch", role)
			case trace.LoopEnd:
				if open[e.Epoch]--; open[e.Epoch] == 0 {
					delete(open, e.Epoch)
				}
			case trace.Terminated:
				require.Empty(t, open, "%s: epoch %d terminated before its loops", role, e.Epoch)
			}
		}
		require.Empty(t, open, "%s: loops without an end", role)
		for _, epoch := range granted {
			Revocation(t, trace.Select(events, role, epoch))
		}
	}
}

// Revocation checks the trace of a role's revocation in one epoch, and returns the cause. The events "inactive", "cancel" and
// "invalidate" must each occur once. They must come after the last use of the guard, and before the role instance is stopped.
func Revocation(t testing.TB, events []trace.Event) (cause string) {
	t.Helper()
	var steps []trace.Kind
	var at []int64
	var began, ended int64
	bySeat := map[trace.Kind]int{}
	for _, e := range events {
		switch e.Kind {
		case trace.Inactive, trace.Cancel, trace.Invalidate:
			steps, at = append(steps, e.Kind), append(at, e.Mono)
			require.Contains(t, []string{"", e.Detail}, cause)
			cause = e.Detail
		case trace.Grant, trace.Fenced, trace.Active:
			require.Empty(t, steps, "%s after the revocation: %v", e.Kind, trace.Kinds(events))
		case trace.LoopStart:
			began = max(began, e.Mono)
		case trace.Poison, trace.Terminated:
			if ended == 0 {
				ended = e.Mono
			}
		case trace.Spent, trace.Bump, trace.Release:
			require.Len(t, steps, 3, "%s before the revocation: %v", e.Kind, trace.Kinds(events))
			bySeat[e.Kind]++
		}
	}
	require.Equal(t, []trace.Kind{trace.Inactive, trace.Cancel, trace.Invalidate}, steps, "%v", trace.Kinds(events))
	require.IsNonDecreasing(t, at)
	if began != 0 {
		require.LessOrEqual(t, began, at[0], "a loop started after the guard was inactive")
	}
	if ended != 0 {
		require.LessOrEqual(t, at[2], ended, "the tree ended before the guard was invalid: %v", trace.Kinds(events))
	}
	require.LessOrEqual(t, bySeat[trace.Bump]+bySeat[trace.Release], bySeat[trace.Spent], "a command without a spent epoch, or two for one")
	return cause
}
