// This file tests builds after a repository's rights are revoked or its name is reused. It also tests
// that build triggers behave as in GitHub Actions and other CI systems.

package builds

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRevokingARightAppliesToAlreadyPlannedBuilds(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		waits := w.push(trunk, pushes.Files{buildFile: greedy}) // This build waits, because no agent has secrets.
		w.reaches(waits, model.Running)
		w.grant(model.RightsRequest{Secrets: &[]model.SecretRight{{Refs: "branch:main", Names: []string{"OTHER"}}}})
		require.Contains(t, w.reaches(waits, model.Cancelled).Reason, "main lost its right to the secret TOKEN")

		stopped := &trap{step: "packed", resume: make(chan struct{})}
		w.trap.Store(stopped)
		packed := w.push(trunk, nil)
		w.Await("it is packed", stopped.reached.Load)
		w.grant(model.RightsRequest{Pool: new("sandbox")})
		close(stopped.resume)
		b := w.reaches(packed, model.Cancelled)
		require.Contains(t, b.Reason, "pool was changed")
		require.Empty(t, b.Run)

		w.grant(model.RightsRequest{Pool: new("")})
		w.grantReleases("branch:main")
		last := w.push(trunk, nil)
		w.reaches(last, model.Running)
		w.grant(model.RightsRequest{Releases: &[]model.ReleaseRight{}})
		w.agent("agent", nil)
		require.Contains(t, strings.Join(w.reaches(last, model.Succeeded).Warnings, ""), "no right to release")
		require.Zero(t, w.count(`SELECT count(*) FROM forge.releases`))
	})
}

func TestRecreatedRepositoryInheritsNoRights(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:main")
		w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded)
		w.forge.with(func() { w.forge.id, w.forge.down = 2, true })
		unconfirmed := w.push(trunk, nil)
		w.Await("it waits for the forge", func() bool {
			b := w.builds(unconfirmed)
			return len(b) > 0 && strings.Contains(b[0].Reason, "cannot read the id of the repository")
		})
		w.forge.with(func() { w.forge.down = false })
		require.Empty(t, w.reaches(unconfirmed, model.Declined).Run)
		foreign := w.push(trunk, nil)
		w.Await("the repository says why", func() bool { return strings.Contains(w.repository(shop).Error, "belongs to another repository") })
		require.Empty(t, w.builds(foreign))
	})
}

func TestTriggersBehaveAsInOtherCISystems(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:**")
		w.grant(model.RightsRequest{Secrets: &[]model.SecretRight{{Refs: "branch:**"}}})
		w.repo.Git("symbolic-ref", "HEAD", "refs/heads/master")
		w.forge.with(func() { w.forge.noPulls = true })
		w.reaches(w.push(trunk, pushes.Files{buildFile: oneJob}), model.Succeeded)
		require.Equal(t, "main", w.repository(shop).DefaultBranch, "HEAD names none")
		require.Empty(t, w.repository(shop).Error)

		tree := w.repo.Commit("refs/unlisted", w.head, pushes.Files{buildFile: "on: {push: {branches: main, tags: '*'}, pull_request: " +
			"{branches: main}}\n" + greedy}) + "^{tree}"
		marked := w.repo.Git("-c", "user.name=test", "-c", "user.email=test@example.org",
			"commit-tree", "-p", w.head, "-m", "Prepare 1.1", "-m", "[Skip CI]", tree)
		require.Contains(t, w.point(trunk, marked, model.Filtered).Reason, "[Skip CI]")
		w.tag("v1", marked, model.Succeeded)
		queued := w.point("refs/heads/gh-readonly-queue/main/pr-7-"+w.head, marked, model.Succeeded)
		w.shows(marked, "forgeyard/pull_request", model.StatusSuccess)
		require.Empty(t, queued.Releases)
		require.NotContains(t, w.startsOf(queued)[0].env, "TOKEN")
		require.Equal(t, "7", w.startsOf(queued)[0].env["FORGEYARD_PULL_REQUEST"])

		var jobs []string
		for i := range 10 {
			jobs = append(jobs, fmt.Sprintf("j%d: {argv: [test]}", i))
		}
		posts := func(commit string) (n int) {
			w.Await("all is sent", func() bool { return w.count(`SELECT count(*) FROM forge.statuses WHERE sent <> version`) == 0 })
			w.forge.with(func() { n = w.forge.posts[commit] })
			return n
		}
		w.head = marked
		many := w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {" + strings.Join(jobs, ", ") + "}", "seconds": "2"}), model.Succeeded)
		require.Equal(t, 12, posts(many.Commit), "one for each job, and two for the summary")

		scheduled := w.push(trunk, pushes.Files{buildFile: "on: {schedule: [{name: often, cron: '* * * * *'}]}\n" + oneJob, "seconds": "0"})
		w.reaches(scheduled, model.Filtered)
		for n := 1; n <= 2; n++ {
			<-time.After(30 * time.Second)
			w.Await("the schedule is built", func() bool {
				return w.count(`SELECT count(*) FROM forge.builds WHERE event = 'schedule' AND state = 'succeeded'`) >= n
			})
		}
		require.Equal(t, "often", w.startsOf(w.reaches(scheduled, model.Succeeded))[0].env["FORGEYARD_SCHEDULE"])
		require.Equal(t, 3, posts(scheduled), "the push's summary, and the results of the first schedule")

		w.grant(model.RightsRequest{Submodules: &[]string{"acme/gone"}})
		lost := w.push(trunk, pushes.Files{buildFile: oneJob, "lib": pushes.Submodule(marked), ".gitmodules": "[submodule \"a\"]\npath = lib\nurl " +
			"= ../gone.git\n"})
		<-time.After(time.Minute)
		require.Contains(t, w.reaches(lost, model.Failed).Reason, `submodule "lib": it cannot be fetched`)
	})
}
