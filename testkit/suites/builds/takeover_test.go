// This file kills, partitions or pauses the SourceCoordinator between every two steps of a build.

package builds

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBuildCompletesWhenTheCoordinatorIsLostAtAnyStep(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for _, fault := range sample.Of("killed", "cut off", "paused") {
		t.Run(fault, func(t *testing.T) {
			inWorld(t, options{size: 3}, func(t *testing.T, w *world) {
				w.agent("agent", nil)
				w.grantReleases("branch:main")
				for _, step := range source.Steps() {
					t.Log(step)
					if step == "due" {
						w.loseOwnerAtDueTime(fault)
					} else {
						w.loseOwnerAmidPush(fault, step)
					}
				}
			})
		})
	}
}

// loseOwner calls begin(), waits until the coordinator reaches the given step, and injects the fault into the coordinator's daemon.
// If the fault is a pause, that coordinator stays blocked until meanwhile() returns. After any other fault it is unblocked at once.
func (w *world) loseOwner(fault string, step source.Step, begin, meanwhile func()) {
	for _, n := range w.Nodes {
		n.Await("all are healthy", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 3 && s.Roles.Active == 3 })
	}
	owner, epoch := w.ActiveAbove(role, 0, w.Nodes...)
	others := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return n == owner })
	w.via = others[0]
	trap := &trap{step: step, resume: make(chan struct{})}
	w.trap.Store(trap)
	begin()
	w.Await("the owner reaches the step", trap.reached.Load)
	if fault == "killed" {
		owner.Kill()
		close(trap.resume)
	} else {
		w.Isolate(owner)
	}
	w.ActiveAbove(role, epoch, others...)
	if fault == "cut off" {
		close(trap.resume)
	}
	meanwhile()
	if fault == "paused" {
		close(trap.resume)
	}
	w.Heal()
	// A daemon that was not killed may still have exited, which it does if one of its roles fails to stop in time.
	if fault != "killed" && owner.Ended() != "" {
		owner.Kill()
	}
	if !owner.Running() {
		require.NoError(w.t, owner.Start(daemon.Start{}))
	}
}

func (w *world) loseOwnerAmidPush(fault string, step source.Step) {
	t := w.t
	var commits []string
	push := func() { commits = append(commits, w.push(trunk, pushes.Files{buildFile: releasing})) }
	w.loseOwner(fault, step, push, func() {
		w.reaches(commits[0], model.Succeeded)
		if fault == "paused" { // Wake the old coordinator only after the channel points to a newer release.
			push()
			w.reaches(commits[1], model.Succeeded)
		}
		w.shows(commits[0], "forgeyard/push", model.StatusSuccess)
	})
	<-time.After(time.Second)
	var last model.Build
	for _, commit := range commits {
		builds := w.builds(commit)
		require.Len(t, builds, 1)
		last = builds[0]
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.runs WHERE name = $1`, fmt.Sprintf("%s#%d", shop, last.Number)))
		require.Len(t, w.startsOf(last), 2, "each job starts once")
		require.Len(t, last.Releases, 1)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.promotions WHERE version = $1`, last.Releases[0].Version))
		w.shows(commit, "forgeyard/push", model.StatusSuccess)
		w.shows(commit, "forgeyard/push/build", model.StatusSuccess)
	}
	require.Equal(t, last.Releases[0].Version, w.staging().Channel.Version)
	w.Await("no status is pending", func() bool { return w.forge.pending() == nil })
}

func (w *world) loseOwnerAtDueTime(fault string) {
	const scheduled = `SELECT count(*) FROM forge.builds WHERE cause = 'schedule' AND state = 'succeeded'`
	w.loseOwner(fault, "due", func() {
		w.reaches(w.push(trunk, pushes.Files{buildFile: "on: {schedule: [{name: often, cron: '* * * * *'}]}\njobs: {test: {argv: [test]}}"}), model.Filtered)
		w.Await("the schedule is stored", func() bool { return len(w.repository(shop).Schedules) == 1 })
		w.bringForward()
	}, func() { w.Await("the due time is built", func() bool { return w.count(scheduled) > 0 }) })
	w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {test: {argv: [test]}}"}), model.Succeeded)
	require.Empty(w.t, w.repository(shop).Schedules)
	require.Equal(w.t, w.count(`SELECT count(DISTINCT due_at) FROM forge.builds`), w.count(scheduled))
}

// bringForward makes every schedule due now, so that the test need not wait for the next minute.
func (w *world) bringForward() {
	_, err := w.sql.Exec(w.t.Context(), `BEGIN; SET LOCAL session_replication_role = replica; UPDATE forge.schedules SET next_at = coordination.clock(); COMMIT`)
	require.NoError(w.t, err)
}

// The submission of a build's run can be delayed until after a newer push has superseded the build. That late run must be cancelled.
func TestRunSubmittedAfterItsBuildWasSupersededIsCancelled(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		trap := &trap{step: "packed", resume: make(chan struct{})}
		w.trap.Store(trap)
		old := w.push("refs/heads/topic", pushes.Files{buildFile: releasing})
		w.Await("the tree is packed", trap.reached.Load)
		w.push("refs/heads/topic", pushes.Files{"no": "build file"})
		w.Await("the build must stop", func() bool { return w.count(`SELECT count(*) FROM forge.builds WHERE superseded <> ''`) == 1 })
		<-time.After(time.Second)
		close(trap.resume)
		b := w.reaches(old, model.Superseded)
		require.Empty(t, b.Run)

		// This SQL trigger rejects a job's cancellation unless the transaction has checked the SourceCoordinator's fence.
		_, err := w.sql.Exec(t.Context(), fmt.Sprintf(`CREATE TRIGGER fenced BEFORE UPDATE OF cancel_requested_at ON forge.jobs
			FOR EACH ROW WHEN (OLD.cancel_requested_at IS NULL) EXECUTE FUNCTION coordination.require_fence('%d')`, role))
		require.NoError(t, err)
		_, err = w.sql.Exec(t.Context(), `
			WITH run AS (INSERT INTO forge.runs (id, name, idempotency_key, request_digest, submitted_by) VALUES ($1, 'late', 'build:' || $1, sha256(''), $2))
			INSERT INTO forge.jobs (id, run_id, name, steps, timeout_ms) VALUES ($1, $1, 'test', '[{"argv":["test"]}]', 1000)`, b.ID, "repository:"+shop)
		require.NoError(t, err)
		w.Await("the late run is cancelled", func() bool { return w.count(`SELECT count(*) FROM forge.jobs WHERE state = 'cancelled'`) == 1 })
	})
}
