// This file tests the CLI's hints about variables and secrets by doing what they suggest.

package services

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRemovedSecretLeavesNoVariableBehind(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("the-api-key")
		follow := func(out string) {
			advice := regexp.MustCompile(`env var unset .*`).FindString(out)
			require.NotEmpty(t, advice, out)
			admin.exits(0, "live", strings.Fields(advice)...)
		}
		remove := []string{"secret", "remove", "API_KEY", "--env", production}
		w.deploy()
		admin.exits(0, "live", envVar("set", "--secret", "API_KEY")...)
		refusal := admin.exits(1, "FY-SECRET-006", remove...)
		admin.exits(0, passed, w.shipping(good)...)
		w.haveVariable("API_KEY", "the-api-key")
		follow(refusal)
		admin.exits(0, "removed API_KEY", remove...)

		t.Log("a rollback brings the variable back without its stored secret")
		admin.exits(0, "live", "env", "rollback", production, "--wait")
		w.haveVariable("API_KEY", "the-api-key")
		admin.exits(1, "env var unset", "env", "plan", production, w.release(good))
		job := w.shipping(good)
		follow(admin.exits(1, "has no secret API_KEY", job...))
		admin.exits(0, passed, job...)
		w.haveVariable("API_KEY", "")
	})
}

func TestAccessGuideNeverAdvisesPassingTheSitePasswordToTheService(t *testing.T) {
	sample.Long(t)
	page, err := os.ReadFile("../../../docs/access.md")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "staging.yaml")
	// Rename SITE_PASSWORD, because the CLI's advice treats that name specially. Use a .localhost domain, which needs no ACME account.
	adapted := strings.NewReplacer("SITE_PASSWORD", "DOOR", "staging.yaml", file, ".example.org", ".localhost").Replace(string(page))
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```.*?```sh\n(.*?)```").FindStringSubmatch(adapted)
	require.NoError(t, os.WriteFile(file, []byte(blocks[1]), 0o600))
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("the-site-password")
		for line := range strings.Lines(blocks[2]) {
			require.NotContains(t, admin.exits(0, "", strings.Fields(line)[1:]...), "--stored-secret")
		}
		require.Regexp(t, `DOOR .* the access rule`, admin.exits(0, "DOOR", "secret", "list"))

		out := admin.exits(0, "password_secret: SITE_PASSWORD", "secret", "set", "SITE_PASSWORD", "--env", production)
		require.NotContains(t, out, "--stored-secret")
	})
}
