// This file follows the commands that builds advise, in the states that print them.

package builds

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// RoundTrip gives the command line's requests to the world's daemon.
func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	return w.via.Client().Transport.RoundTrip(r)
}

// follow runs the command with which a message ends, with its placeholders filled in.
func (w *world) follow(message, refs string) {
	w.t.Helper()
	advice := regexp.MustCompile(`: forgeyard (.*)$`).FindStringSubmatch(message)
	require.NotNil(w.t, advice, message)
	var text strings.Builder
	streams := cli.IO{Out: &text, Err: &text, Environ: []string{"FORGEYARD_ENDPOINTS=http://localhost"}}
	args := strings.Fields(strings.NewReplacer("'", "", "REPOSITORY", shop, "REFS", refs).Replace(advice[1]))
	require.Zero(w.t, cli.Run(w.t.Context(), streams, cli.Deps{Transport: w}, args), text.String())
}

func TestAdvisedGrantKeepsTheOtherRights(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:revoked")
		refused := w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded)
		require.Empty(t, refused.Releases)
		require.Len(t, refused.Warnings, 1)

		w.grantReleases("tag:v*") // The rights change before somebody reads the warning.
		w.follow(refused.Warnings[0], "main")
		w.follow(refused.Warnings[0], "main")
		rights := w.repository(shop).Rights
		require.Equal(t, []model.ReleaseRight{
			{Refs: "tag:v*", Project: "shop", Channel: "staging"},
			{Refs: "branch:main", Project: "shop", Channel: "staging"},
		}, rights.Releases)
		require.Equal(t, model.DefaultRights().Secrets, rights.Secrets)
		w.act(refused, "rerun")
		require.Len(t, w.reaches(refused.Commit, model.Succeeded).Releases, 1)

		tagged := w.reaches(w.push("refs/tags/v1.0.0", nil), model.Succeeded)
		require.Len(t, tagged.Warnings, 1)
		w.follow(tagged.Warnings[0], "")
		require.Equal(t, []model.SecretRight{{Refs: model.DefaultBranch}, {Refs: "tag:v*"}},
			w.repository(shop).Rights.Secrets)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.repositories WHERE rights ? 'add'`))
	})
}

func TestAdvisedStartBuildsTheSkippedBranch(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.reaches(w.push(trunk, pushes.Files{buildFile: oneJob}), model.Succeeded)
		marked := w.repo.Git("-c", "user.name=test", "-c", "user.email=test@example.org",
			"commit-tree", "-p", w.head, "-m", "[skip ci]", w.head+"^{tree}")
		w.follow(w.point("refs/heads/topic", marked, model.Filtered).Reason, "")
		require.Equal(t, model.BranchRef("topic"), w.reaches(marked, model.Succeeded).Ref)
	})
}
