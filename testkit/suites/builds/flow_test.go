// This file tests which commits are built and why, the order of promotions, and schedules.

package builds

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestEveryBuildEndsWithAReason(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		require.Equal(t, model.CauseNoRef, w.why("main").Cause)
		for _, c := range []struct {
			file, reason string
			state        model.State
			status       model.StatusState
		}{
			{"", "the commit has no .forgeyard.yaml", model.NoFile, model.StatusError},
			{"jobs:\n  test:\n    run: make\n    neds: [x]", ".forgeyard.yaml:4:", model.Invalid, model.StatusFailure},
			{"on: {push: {branches: [other]}}\n" + oneJob, "`on.push` does not have main", model.Filtered, model.StatusSuccess},
		} {
			files := pushes.Files{"README": ""}
			if c.file != "" {
				files[buildFile] = c.file
			}
			commit := w.push(trunk, files)
			w.reaches(commit, c.state)
			require.Contains(t, w.shows(commit, "forgeyard/push", c.status).Description, c.reason)
			require.Equal(t, model.Cause(c.state), w.why("").Cause)
			require.Contains(t, w.why("main").Message, c.reason)
		}

		commit := w.push(trunk, pushes.Files{buildFile: "jobs: {a: {argv: [fail]}, b: {needs: a, argv: [test]}}"})
		b := w.reaches(commit, model.Running)
		require.Equal(t, model.CauseNoAgent, w.why("main").Cause)
		w.act(b, "cancel")
		w.reaches(commit, model.Cancelled)
		w.shows(commit, "forgeyard/push/b", model.StatusError)
		w.agent("agent", nil)
		require.Equal(t, b.ID, w.act(b, "rerun").RerunOf)
		require.Equal(t, "failed: a", w.reaches(commit, model.Failed).Reason)
		w.shows(commit, "forgeyard/push/a", model.StatusFailure)

		w.repo.Git("update-ref", "refs/heads/same", commit)
		w.repo.Git("update-ref", "refs/tags/blob", w.repo.Git("rev-parse", commit+":README"))
		w.hook(shop, hookSecret)
		w.Await("the tag of a file has failed, and the branch is built", func() bool {
			return w.count(`SELECT count(*) FROM forge.builds WHERE state = 'failed'`) == 3
		})
	})
}

func TestPathFilterComparesWithTheLastSuccessfulBuild(t *testing.T) {
	sample.Long(t)
	const file = "jobs:\n  docs: {argv: [docs], only: {paths: docs}}\n  code: {needs: docs, argv: [%s, code], only: {paths: ['**.go', '**/*.go']}}"
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		jobs := func(commit string, state model.State) (names []string) {
			for _, s := range w.startsOf(w.reaches(commit, state)) {
				names = append(names, s.job)
			}
			return names
		}
		require.Equal(t, []string{"docs", "code"}, jobs(w.push(trunk, pushes.Files{buildFile: fmt.Sprintf(file, "test")}), model.Succeeded))
		require.Equal(t, []string{"docs"}, jobs(w.push(trunk, pushes.Files{"docs/a/b.md": "1"}), model.Succeeded))
		require.Empty(t, jobs(w.push("refs/heads/topic", pushes.Files{"LICENSE": "1"}), model.Filtered))
		require.Equal(t, []string{"code"}, jobs(w.openPull("fix", false, pushes.Files{"cart/cart.go": "1"}), model.Succeeded))
		require.Equal(t, []string{"code"}, jobs(w.push(trunk, pushes.Files{"main.go": "1", buildFile: fmt.Sprintf(file, "fail")}), model.Failed))
		require.Equal(t, []string{"code"}, jobs(w.push(trunk, pushes.Files{buildFile: fmt.Sprintf(file, "test")}), model.Succeeded), "main.go has not passed yet")
	})
}

func TestPromotionNeverReplacesANewerCommitWithAnOlderOne(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:main", "tag:v*")
		older := w.push(trunk, pushes.Files{buildFile: releasing, "seconds": "5"})
		w.reaches(older, model.Running)
		newer := w.reaches(w.push(trunk, pushes.Files{"seconds": "0"}), model.Succeeded)
		require.Equal(t, "main.2-"+newer.Commit[:7], newer.Releases[0].Version)
		b := w.reaches(older, model.Succeeded)
		require.Contains(t, b.Releases[0].Note, "not promoted: build 2")
		w.act(b, "rerun")
		require.Empty(t, w.reaches(older, model.Succeeded).Releases[0].Promotion, "a rerun keeps its place")
		require.Equal(t, newer.Releases[0].Version, w.staging().Channel.Version)

		for _, tag := range []string{"v1.10.0", "v1.9.0", "v1.10.0-rc.1"} {
			w.reaches(w.push("refs/tags/"+tag, nil), model.Succeeded)
			require.Equal(t, "1.10.0", w.staging().Channel.Version, tag)
		}

		w.via.Call(http.MethodPost, "/v1/channels/shop/staging", release.ChannelRequest{Approvals: new(1)}, nil)
		first := w.reaches(w.push(trunk, nil), model.Succeeded).Releases[0].Promotion
		second := w.reaches(w.push(trunk, nil), model.Succeeded).Releases[0].Promotion
		var replaced release.Promotion
		w.via.Call(http.MethodGet, "/v1/promotions/"+first, nil, &replaced)
		require.Equal(t, release.Replaced, replaced.Cancellation)
		require.Equal(t, second, replaced.ReplacedBy.ID)
		w.via.Call(http.MethodPost, "/v1/promotions/"+second+"/cancel", nil, nil)

		var byHand release.Promotion
		w.via.Call(http.MethodPost, "/v1/channels/shop/staging/promote", release.PromoteRequest{Version: "1.9.0"}, &byHand)
		waits := w.push(trunk, nil)
		w.shows(waits, "forgeyard/push", model.StatusSuccess)
		w.Await("it waits for the channel", func() bool {
			return w.why("main").Message == "another promotion of the channel shop/staging is in flight"
		})
		why := w.why("main")
		require.Equal(t, byHand.ID, why.Promotion)
		resp, err := w.via.Client().Get("http://localhost/console/builds/" + why.Build.ID)
		require.NoError(t, err)
		defer resp.Body.Close()
		page, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.Regexp(t, why.Message+`<br><a href="/console/promotions/`+byHand.ID, string(page))
		w.via.Call(http.MethodPost, "/v1/promotions/"+byHand.ID+"/cancel", nil, nil)
		require.NotEmpty(t, w.reaches(waits, model.Succeeded).Releases[0].Promotion)
	})
}

func TestEachScheduledTimeStartsOneBuild(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		commit := w.push(trunk, pushes.Files{buildFile: "on:\n  schedule: [{name: nightly, cron: '30 2 * * *', zone: Europe/Berlin}]\n" + oneJob})
		w.reaches(commit, model.Filtered)
		w.Await("the schedule is stored", func() bool { return len(w.repository(shop).Schedules) == 1 })
		// Daylight saving time skips 02:30 on 29 March 2026, and repeats it on 25 October.
		for _, c := range []struct {
			now  string
			want []string
		}{
			{"2026-03-28T12:00:00Z", []string{"2026-03-28T01:30:00Z missed"}},
			{"2026-03-29T01:31:00Z", []string{"2026-03-29T01:30:00Z succeeded"}},
			{"2026-10-24T12:00:00Z", []string{"2026-10-24T00:30:00Z missed"}},
			{"2026-10-25T00:31:00Z", []string{"2026-10-25T00:30:00Z succeeded"}},
			{"2026-10-25T01:31:00Z", nil},
			{"2026-10-26T01:31:00Z", []string{"2026-10-26T01:30:00Z succeeded"}},
		} {
			now, err := time.Parse(time.RFC3339, c.now)
			require.NoError(t, err)
			before := w.repository(shop).LastBuild
			_, err = w.sql.Exec(t.Context(), fmt.Sprintf(`CREATE OR REPLACE FUNCTION coordination.clock() RETURNS timestamptz LANGUAGE sql VOLATILE AS $$SELECT timestamptz '%s'$$`, c.now))
			require.NoError(t, err)
			<-time.After(12 * time.Second) // Wait for the agent's first heartbeat after the clock change.
			var got []string
			for _, b := range w.builds(commit) {
				if b.Number > before && now.Sub(*b.DueAt) < 24*time.Hour {
					got = append(got, b.DueAt.UTC().Format(time.RFC3339)+" "+string(b.State))
				}
			}
			require.Equal(t, c.want, got, c.now)
		}
	})
}
