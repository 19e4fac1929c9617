// This file pauses the role's owner with SIGSTOP. After resuming, the process must not act as the owner.

package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// PauseOwner pauses the daemon that owns the role for 10 s under load. During the pause, another daemon must take over the role under
// a higher epoch. When the old owner resumes, its first check of its guard must fail, and the guard must be revoked within 100 ms.
func PauseOwner(t testing.TB, w *World) {
	w.moreLeases(t, 20)
	owner, before := w.pausedOwner(t)
	slept := now()
	elapse(t, 10*time.Second)
	successor, after := w.owner(t, before)
	require.NotEqual(t, owner.Name, successor.Name)
	w.moreLeases(t, 10)

	woke := now()
	require.NoError(t, owner.Resume(bounded(t)))
	inactive := step(t, owner, before, trace.Inactive)
	require.Greater(t, inactive.Mono, slept, "the guard was revoked before the pause")
	within(t, 100*time.Millisecond, woke, inactive.Mono, "revoked after waking")
	refused := step(t, owner, before, trace.CheckRefused)
	require.GreaterOrEqual(t, refused.Mono, slept)
	t.Logf("epoch %d of %s -> %d of %s; first check after waking: %s", before, owner.Name, after, successor.Name, refused.Detail)

	require.Zero(t, w.count(t, `
		SELECT count(*) FROM hist h WHERE h.kind = 'write' AND h.epoch = $1
		   AND h.seq > (SELECT min(seq) FROM hist WHERE kind = 'acquire' AND role = h.role AND epoch > $1)`, int64(before)),
		"rows of the old epoch after the successor's first")
	w.waitAllHealthy(t, owner)
}

// pausedOwner pauses the daemon that owns the role, and returns it with the role's epoch. It retries
// if the daemon lost the role just before the pause.
func (w *World) pausedOwner(t testing.TB) (*fleet.Node, fsm.Epoch) {
	t.Helper()
	for range tries {
		owner, epoch := w.owner(t, 0)
		require.NoError(t, owner.Pause(bounded(t)))
		if steps(t, owner, epoch, trace.Inactive) == 0 {
			return owner, epoch
		}
		require.NoError(t, owner.Resume(bounded(t)))
		w.waitAllHealthy(t, owner)
	}
	require.FailNow(t, "the role never stayed long enough to be paused")
	return nil, 0
}
