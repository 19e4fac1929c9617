// This file runs the commands that a failed ship prints, and those in the comments of recipes, and checks their outcome.

package services

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// follows runs the command that a message advises, as a user would. It takes the first forgeyard command line after "phrase" in text,
// and returns the output of the last command on that line. "replacements" alternates placeholders and the values to substitute for them.
func (p *pipeline) follows(text, phrase string, replacements ...string) (out string) {
	p.w.t.Helper()
	_, rest, _ := strings.Cut(text, phrase)
	_, rest, found := strings.Cut(rest, "forgeyard ")
	require.True(p.w.t, found, "no command follows %q in: %s", phrase, text)
	line, _, _ := strings.Cut(rest, "\n")
	for command := range strings.SplitSeq(strings.NewReplacer(append(replacements, "'", "")...).Replace(line), " && forgeyard ") {
		out = p.exits(0, "", strings.Fields(command)...)
	}
	return out
}

// appendTo adds a line to a file, and returns its new content.
func appendTo(t *testing.T, file, line string) string {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	text = append(text, line+"\n"...)
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return string(text)
}

func TestFollowingRecipeAdviceNeverRedeploysAnOldImage(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin, dir := &pipeline{w: w, admin: true}, t.TempDir()
		settings, service := filepath.Join(dir, "production.yaml"), filepath.Join(dir, "service.yaml")
		image := func(layer string) string {
			return savedImage{architectures: []string{"amd64", "arm64"}, layers: []string{layer}}.archive(t)
		}
		live := func() string { return w.environment().Live.Version }
		next := admin.exits(0, "", "recipe", "app", production, "--dir", dir, "--domain", "shop.localhost", "--label", rollouts.Label, "--health", "/up")
		require.NoError(t, os.Rename(image("first"), filepath.Join(dir, "shop.tar")))
		comments := appendTo(t, settings, "listen: 8080\nrollout: {watch: 0s}") + appendTo(t, service, "run: [serve]\ndrain: 1s\nsecrets: [PASSWORD]")
		admin.follows(comments, "Set each before you ship", "NAME", "PASSWORD --from-file "+w.fileWith("a long password"))
		admin.follows(next, "Then deploy")
		w.runWith("a long password", w.Hosts...)
		first := live()
		admin.follows(comments, "with a new image", "production.yaml", settings, "IMAGE", image("second")+" --service "+service)
		second := live()
		require.NotEqual(t, first, second)

		appendTo(t, settings, "env:\n  A: from-comment")
		admin.follows(comments, "To apply a change", "production.yaml", settings)
		w.serve(second, w.Hosts...)
		require.Contains(t, w.Hosts[0].Variables(production, "A"), "from-comment")

		t.Log("the command of the first day is refused, and both of its alternatives work")
		appendTo(t, settings, "  B: from-advice")
		refusal := admin.exits(1, "FY-REL-017", "ship", production, "--service", service, "--settings", settings)
		require.NotContains(t, w.environment().Settings.Env, "B")
		admin.follows(refusal, "to apply only the settings")
		w.serve(second, w.Hosts...)
		require.Contains(t, w.Hosts[0].Variables(production, "B"), "from-advice")
		admin.follows(refusal, "to ship service.yaml with the live image")
		admin.follows(refusal, "to go back")
		w.serve(first, w.Hosts...)
	})
}

func TestMajorUpgradeOfThePostgresRecipeLosesNoRow(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const application = "shop/web"
		operator, dir := &pipeline{w: w, admin: true, typed: "y\n"}, t.TempDir()
		operator.exits(0, "", "recipe", "postgres", production, "--app", application, "--dir", dir, "--backups", "none")
		w.startDatabase(dumping)
		w.withBackup()
		w.via.Call(http.MethodPost, "/v1/environments", model.Settings{Name: application, Hosts: []string{rollouts.Label}}, nil)
		web := w.release("run: [serve]")
		operator.exits(0, "", "env", "deploy", application, web, "--wait")
		w.writeRow(w.Hosts[0], "backed-up")
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.writeRow(w.Hosts[0], "written-later")

		for line := range strings.Lines(appendTo(t, filepath.Join(dir, "service.yaml"), "")) {
			// Run the commands in the recipe's comments. Simulated hosts cannot run PostgreSQL, so substitute the service.yaml of a fake database.
			if strings.HasPrefix(line, "#   forgeyard ") {
				operator.follows(line, "#", "VERSION", "18", "service.yaml", w.fileWith(dumping))
			}
		}
		require.Equal(t, "18", w.environment().Live.Version)
		require.Equal(t, []string{"backed-up", "written-later"}, rowsOn(w.Hosts[0]))
		require.Equal(t, []string{web}, w.Hosts[0].Running(application))
	})
}

func TestFailedShipSuggestsAWorkingFix(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := &pipeline{w: w, admin: true}
		t.Log("a token lacks permissions")
		ci, job := w.withToken("reader", "--permission", "env.read:shop,release.read:shop"), w.shipping("image: shop:1\n"+good, "--version", "1")
		for _, name := range []string{"shipper", "manager"} {
			file := filepath.Join(t.TempDir(), "token")
			admin.follows(ci.exits(cli.ExitDenied, "", append(job, "--settings", w.settingsFile("env: {A: b}"))...), "creates a token", "NAME", name+" --out "+file)
			ci.token = strings.TrimSpace(appendTo(t, file, ""))
		}
		ci.exits(0, passed, append(job, "--settings", w.settingsFile("env: {A: b}"))...)

		t.Log("a new domain costs no other setting")
		settings := admin.follows(ci.exits(5, "", append(job, "--domain", "shop.localhost")...), "this prints one")
		admin.exits(0, production+": domains\n", append(job, "--settings", w.fileWith(settings+"domains: [shop.localhost]"))...)

		t.Log("a pipeline is overtaken, and a commit is rolled back")
		newer := w.shipping(good, "--image", "registry.test/shop:2", "--version", "2")
		ci.inGitLab(2, commitB).exits(0, passed, newer...)
		ci.follows(ci.inGitLab(1, commitA).exits(1, "", job...), "to go back on purpose")
		w.serve("1", w.Hosts...)
		ci.follows(ci.inGitLab(2, commitB).exits(1, "", newer...), "to try that version again")
		w.serve("2", w.Hosts...)

		t.Log("a version fails")
		require.Contains(t, ci.follows(ci.exits(1, "", w.shipping("run: [serve, exit-at-start]"+probed)...), "now:"), "exit-at-start")
		require.Contains(t, ci.follows(ci.exits(1, "", w.shipping(diesLate)...), "now:"), "die-after=4s: started")

		t.Log("an old name in a registry is refused, also after a stop")
		ci.exits(0, "", "env", "stop", production, "--yes", "--wait")
		ci.follows(ci.exits(1, "FY-REL-017", job...), "to go back")
		w.serve("1", w.Hosts...)
	})
}
