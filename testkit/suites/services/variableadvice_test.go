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

func TestApplicationsDotenvIsImportedWithOneRestart(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const session, url = "4f9d2c7be1a04c55", "postgres://shop:the-real-one@db/shop"
		const file = "NODE_ENV=production\nPORT=3000\nSESSION_SECRET=" + session + "\nDATABASE_URL=postgres://shop:old@localhost/shop\nBACKUP_RESTIC_PASSWORD=word\n"
		w.writeSecretKey()
		w.deploy()
		w.piping(url).exits(0, "live", envVar("set", "--secret", "DATABASE_URL")...)
		developer := w.withToken("developer", "--developer", "shop")
		developer.piped = file
		before := w.rolloutCount()
		developer.exits(0, "SESSION_SECRET", envVar("import", "-", "--dry-run")...)
		require.Equal(t, before, w.rolloutCount())

		out := developer.exits(0, "live", envVar("import", "-")...)
		require.Regexp(t, `(?s)left out BACKUP_RESTIC_PASSWORD.*left out DATABASE_URL.*left out PORT`, out)
		require.Equal(t, before+1, w.rolloutCount())
		for name, value := range map[string]string{"NODE_ENV": "production", "SESSION_SECRET": session, "DATABASE_URL": url, "BACKUP_RESTIC_PASSWORD": ""} {
			w.haveVariable(name, value)
		}
		list := developer.exits(0, "production", envVar("list")...)
		require.NotContains(t, out+list, session)
		require.NotContains(t, developer.exits(0, "SESSION_SECRET", "secret", "list", "--env", production), "NODE_ENV")
		developer.exits(0, "nothing was restarted", envVar("import", "-")...)

		t.Log("the import works before a project's first environment exists")
		w.piping(file).exits(0, "next deployment", "env", "var", "import", "blog/production", "-")

		t.Log("the command that secret import advises works too")
		admin := w.piping("PORT=3000\nMAIL_KEY=the-mail-key\n")
		advice := regexp.MustCompile(`env var set .*`).FindString(admin.exits(0, "PORT", "secret", "import", "-", "--env", production))
		admin.exits(0, "live", strings.Fields(advice)...)
		w.haveVariable("MAIL_KEY", "the-mail-key")
	})
}
