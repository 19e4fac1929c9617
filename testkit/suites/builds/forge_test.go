// This file tests webhooks that are lost or repeated, and a forge that is down, slow, paging and rate-limiting.

package builds

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const oneJob = "jobs: {test: {argv: [test]}}"

func TestMissedOrRepeatedWebhooksNeitherLoseNorRepeatBuilds(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		require.Len(t, w.forge.hooks, 1)
		require.Equal(t, map[string]any{"url": "https://ci.test/v1/repository-hooks/acme/shop", "content_type": "json", "secret": hookSecret}, w.forge.hooks[0]["config"])
		require.Equal(t, http.StatusUnauthorized, w.hook(shop, "another secret"))
		require.Equal(t, http.StatusUnauthorized, w.hook("acme/unknown", hookSecret))
		require.Nil(t, w.repository(shop).HookedAt)

		first := w.repo.Commit(trunk, "", pushes.Files{buildFile: oneJob})
		second := w.repo.Commit(trunk, first, nil)
		require.Equal(t, model.CauseNotSeen, w.why("main").Cause)
		b := w.reaches(second, model.Succeeded) // Polling finds the push.
		require.Empty(t, w.builds(first), "two pushes between two polls make one build")
		require.Equal(t, "https://ci.test/console/builds/"+b.ID, w.shows(second, "forgeyard/push", model.StatusSuccess).TargetURL)

		w.head = second
		third, began := w.push(trunk, nil), time.Now()
		for range 5 { // Send late and repeated webhooks, for this push and for earlier ones.
			w.hook(shop, hookSecret)
			<-time.After(100 * time.Millisecond)
		}
		w.reaches(third, model.Succeeded)
		require.Less(t, time.Since(began), 5*time.Second, "it did not wait for the poll")
		require.EqualValues(t, 2, w.repository(shop).LastBuild)

		w.via.Call(http.MethodPost, "/v1/repository-removals", model.RemoveRequest{Name: shop}, nil)
		require.Empty(t, w.forge.hooks)
	})
}

func TestForgeOutageIsReportedAndBuildsResumeAfterIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.reaches(w.push(trunk, pushes.Files{buildFile: oneJob}), model.Succeeded)
		topic := w.push("refs/heads/topic", pushes.Files{"seconds": "20"})
		w.reaches(topic, model.Running)

		w.forge.with(func() { w.forge.down = true })
		require.NoError(t, os.Rename(w.repo.Dir, w.repo.Dir+".away"))
		w.hook(shop, hookSecret)
		w.Await("the repository is failing", func() bool { return w.repository(shop).Error != "" })
		require.Equal(t, model.CauseFetchFails, w.why("main").Cause)
		// The topic branch's build must still succeed. That shows that the failed Git fetch was not mistaken for a deletion of the branch.
		w.reaches(topic, model.Succeeded)
		<-time.After(92 * time.Second)
		var codes []string
		for _, f := range w.via.Await("there are findings", func(s health.ClusterStatus) bool { return len(s.Findings) > 2 }).Findings {
			if f.Affected == 1 {
				codes = append(codes, f.Code)
			}
		}
		require.Subset(t, codes, []string{"FY-SRC-020", "FY-SRC-021"})

		require.NoError(t, os.Rename(w.repo.Dir+".away", w.repo.Dir))
		pushed := w.push(trunk, nil)
		w.reaches(pushed, model.Succeeded) // The build succeeds although the forge's API is still down.
		w.forge.with(func() { w.forge.down = false })
		w.shows(topic, "forgeyard/push", model.StatusSuccess)
		w.shows(pushed, "forgeyard/push", model.StatusSuccess)
		w.Await("the repository is well", func() bool { return w.repository(shop).Error == "" })
		require.EqualValues(t, 3, w.repository(shop).LastBuild)
	})
}

func TestCommitStatusIsResentIfAStaleOneOverwritesIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.forge.with(func() { w.forge.delay = 36 * time.Second }) // This delay exceeds the timeout of the daemon's request.
		commit := w.push(trunk, pushes.Files{buildFile: oneJob, "seconds": "1"})
		w.shows(commit, "forgeyard/push", model.StatusSuccess)
		w.shows(commit, "forgeyard/push", model.StatusPending)
		w.shows(commit, "forgeyard/push", model.StatusSuccess)
	})
}

func TestForgeRateLimitIsRespected(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.forge.with(func() { w.forge.limitedUntil = time.Now().Add(25 * time.Second) })
		commit := w.push(trunk, pushes.Files{buildFile: releasing})
		w.reaches(commit, model.Succeeded)
		w.shows(commit, "forgeyard/push/build", model.StatusSuccess)
		w.forge.with(func() {
			require.Contains(t, []int{1, 2}, w.forge.whileLimited, "a poll and a status may begin together")
		})
	})
}

func TestGitHubAppBuildsPullRequestsFromAPaginatedList(t *testing.T) {
	sample.Long(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "app.pem")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600))
	asApp := func(f *config.Forge) {
		f.Token, f.AppID, f.AppKey = config.SecretRef{}, 1, config.SecretRef{Source: config.FromFile, Name: file}
	}
	inWorld(t, options{forge: asApp}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.reaches(w.push(trunk, pushes.Files{buildFile: oneJob}), model.Succeeded)
		for i := range 2*perPage + 1 {
			w.shows(w.openPull(fmt.Sprint("topic-", i), false, nil), "forgeyard/pull_request", model.StatusSuccess)
		}
		for _, hidden := range []int{3, 0} { // Hide one pull request, as happens when the list changes between two pages.
			w.forge.with(func() { w.forge.hidden = hidden })
			w.hook(shop, hookSecret)
			<-time.After(2 * time.Second)
		}
		require.EqualValues(t, 1+2*perPage+1, w.repository(shop).LastBuild)

		public := w.newRepo("other/lib")
		w.grant(model.RightsRequest{Submodules: &[]string{"other/lib"}})
		withLib := w.reaches(w.push("refs/heads/lib", pushes.Files{
			"lib": pushes.Submodule(public.Commit(trunk, "", pushes.Files{"lib.c": ""})), ".gitmodules": "[submodule \"a\"]\npath = lib\nurl = ../../other/lib.git\n",
		}), model.Succeeded)
		require.Contains(t, w.startsOf(withLib)[0].files, "lib/lib.c", "the App is not installed for its owner")

		slow := w.openPull("topic-0", false, pushes.Files{"seconds": "600"})
		w.reaches(slow, model.Running)
		newer := w.openPull("topic-0", false, pushes.Files{"seconds": "601"})
		require.Equal(t, "superseded by "+newer[:7], w.reaches(slow, model.Superseded).Reason)
		w.shows(slow, "forgeyard/pull_request/test", model.StatusError)
		w.reaches(newer, model.Running)
		w.forge.with(func() { w.forge.pulls[0].closed = true })
		w.hook(shop, hookSecret)
		require.Equal(t, "its pull request was closed", w.reaches(newer, model.Superseded).Reason)
		w.Await("no job runs", func() bool { return w.count(`SELECT count(*) FROM forge.jobs WHERE finished_at IS NULL`) == 0 })
	})
}
