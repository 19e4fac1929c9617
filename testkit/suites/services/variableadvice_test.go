// This file tests the CLI's hints about variables and secrets by doing what they suggest.

package services

import (
	"fmt"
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

func TestDryRunOfAnImportRefusesWhatTheImportRefuses(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.deploy()
		lines := func(n int, format string) (text string) {
			for i := range n {
				text += fmt.Sprintf(format+"\n", i)
			}
			return text
		}
		before := w.rolloutCount()
		for file, refusal := range map[string]string{
			lines(65, "KEY_%d=4f9d2c7be1a04c55"):                 "the limit is 64",
			lines(400, "NOTE_%d="+strings.Repeat("a word ", 20)): "FY-SVC-001",
			"PORT=3000\n": "every variable",
		} {
			w.piping(file).exits(1, refusal, envVar("import", "-", "--dry-run")...)
			w.piping(file).exits(1, refusal, envVar("import", "-")...)
		}
		w.piping("A=1").exits(1, "no environment", "env", "var", "import", "shop/prodution", "-", "--dry-run")

		admin := w.piping(lines(52, "EMPTY_%d=") + "MODE=test\nAPI_KEY=4f9d2c7be1a04c55\n")
		out := admin.exits(0, "nothing was changed", envVar("import", "-", "--dry-run")...)
		require.Len(t, regexp.MustCompile(`(?m)^.*EMPTY_.*$`).FindAllString(out, -1), 1)
		require.Equal(t, before, w.rolloutCount())
		require.Zero(t, w.count(`SELECT count(*) FROM forge.secrets WHERE name = 'API_KEY'`))
		admin.exits(0, "no variables", envVar("list")...)
	})
}

func TestSecretOfAnApplicationThatIsNotRunningIsNotCalledUnused(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		store := func(name, value string) string {
			return w.piping(value).exits(0, "stored", "secret", "set", name, "--env", production)
		}
		admin, job := w.piping(""), w.shipping(withDatabase)
		admin.exits(1, "DATABASE_URL", job...)
		require.NotContains(t, store("DATABASE_URL", "the-first-url"), "--stored-secret", "the failed ship needs it")

		admin.exits(0, passed, job...)
		admin.exits(0, "stop", "env", "stop", production, "--yes", "--wait")
		require.NotRegexp(t, "--stored-secret|env restart", store("DATABASE_URL", "the-second-url"))
		require.Contains(t, store("OTHER", "nobody-names-it"), "--stored-secret OTHER")
		admin.exits(0, "next start fails", "secret", "remove", "DATABASE_URL", "--env", production)

		store("DATABASE_URL", "the-third-url")
		admin.exits(0, "live", "env", "deploy", production, "--wait")
		w.haveVariable("DATABASE_URL", "the-third-url")
	})
}
