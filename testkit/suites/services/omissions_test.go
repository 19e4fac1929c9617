// This file tests that omitting a setting never removes a protection, such as an access rule. It also
// tests that a command reports success only after the hosts have confirmed its change.

package services

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const officeOnly = "access: {addresses: [203.0.113.7]}"

func (w *world) fileWith(text string) string {
	file := filepath.Join(w.t.TempDir(), "file")
	require.NoError(w.t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// settingsFile writes an environment file with the basic settings and the given extra lines, and returns its path.
func (w *world) settingsFile(lines ...string) string {
	return w.fileWith("name: " + production + "\nhosts: [" + rollouts.Label + "]\nlisten: 8080\nrollout: {watch: 5s}\n" + strings.Join(lines, "\n"))
}

// answerNow checks the HTTP status that a visitor without a password gets right now, without retrying.
func (w *world) answerNow(status int, hosts ...*hosttest.Host) {
	w.t.Helper()
	for _, h := range hosts {
		got, _ := h.Request(production)
		require.Equal(w.t, status, got, h.Name)
	}
}

func TestShipRemovesAnAccessRuleOnlyExplicitlyAndAfterTheWatch(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin, ci := &pipeline{w: w, admin: true}, w.withToken("ci", "--ship", production)
		admin.exits(0, passed, w.shipping(good, "--settings", w.settingsFile(officeOnly))...)
		ci.exits(0, "keeping access, which the file omits", w.shipping(good, "--settings", w.settingsFile())...)
		admin.exits(5, "does not fit", w.shipping(good, "--settings", w.fileWith("{name: shop/production, hosts: web}"))...)
		open := w.settingsFile("access: none")
		ci.exits(cli.ExitDenied, "nothing was deployed", w.shipping(good, "--settings", open)...)
		require.Equal(t, 2, w.rolloutCount())
		admin.exits(1, "was rolled back", w.shipping(diesLate, "--settings", open)...)
		w.answerNow(http.StatusForbidden, w.Hosts...)

		t.Log("a rule that is set during the rollout is newer than the file")
		admin.answered = func(r *http.Request) error {
			if r.URL.Path == envPath+"/deploy" {
				w.set(func(s *model.Settings) { s.Access = &model.Access{Addresses: []string{"203.0.113.8"}} })
			}
			return nil
		}
		job := w.shipping(good, "--settings", open)
		admin.exits(1, "was changed meanwhile", job...)
		w.answerNow(http.StatusForbidden, w.Hosts...)
		w.Net.Lag(w.Hosts[0].Address(), 500*time.Millisecond)
		admin.exits(0, "everybody may visit", job...)
		w.answerNow(http.StatusOK, w.Hosts...)
		ci.exits(0, passed, job...)
	})
}

func TestEnvSetRemovesAProtectionOnlyWithNone(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.follow(w.withBackup())
		admin, older, before := &pipeline{w: w, admin: true}, w.settingsFile(), w.environment().Settings
		require.Contains(t, admin.exits(0, "has published", w.shipping(dumping, "--settings", older)...), "keeping backup")
		admin.exits(0, "keeping follow", "env", "set", older)
		unreading := w.withToken("writer", "--permission", "env.manage:shop")
		unreading.try(t.Context(), "env", "set", older)
		require.Equal(t, before, w.environment().Settings)

		saved := w.fileWith(admin.exits(0, "", "env", "settings", production))
		admin.exits(0, "no longer backed up", "env", "set", w.settingsFile("backup: none"))
		require.Nil(t, w.environment().Settings.Backup)
		require.Equal(t, before.Follow, w.environment().Settings.Follow)
		admin.exits(0, "", "env", "set", saved, "--keep-protections")
		require.Equal(t, before, w.environment().Settings)
	})
}

func TestAccessChangeFailsIfAnAbsentHostCannotConfirmIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		certificate := w.fileWith(w.storeCertificate(90 * 24 * time.Hour))
		w.storeCertificate(60 * 24 * time.Hour)
		w.set(func(s *model.Settings) { s.Domains, s.TLS = []string{ownName}, model.TLSOwn })
		w.deploy()
		w.Await("the hosts have the certificate", func() bool { return w.environment().AwaitingDomains == nil })
		w.Net.Isolate(w.Hosts[2].Address())
		admin := &pipeline{w: w, admin: true}
		for _, step := range []struct {
			args   []string
			status int
		}{
			{[]string{"domain", "set", ownName, "--cert", certificate}, http.StatusOK},
			{[]string{"env", "maintenance", "on", production}, http.StatusServiceUnavailable},
			{[]string{"env", "maintenance", "off", production}, http.StatusOK},
			{w.shipping(good, "--settings", w.settingsFile(officeOnly)), http.StatusForbidden},
			{[]string{"env", "set", w.settingsFile("access: {password_secret: PASSWORD}")}, http.StatusUnauthorized},
			{[]string{"secret", "set", "PASSWORD", "--env", production, "--from-file", w.fileWith("a long password")}, http.StatusUnauthorized},
		} {
			before := w.rolloutCount()
			require.Contains(t, admin.exits(1, "as before: web3", step.args...), "repeat the command with --absent 1")
			require.Equal(t, before, w.rolloutCount())
			w.answerNow(step.status, w.Hosts[:2]...)
			w.answerNow(http.StatusOK, w.Hosts[2])
			admin.exits(0, "connect again: web3", append(step.args, "--absent", "1")...)
		}
		admin.exits(1, "as before: web3", "secret", "remove", "PASSWORD", "--env", production)
		w.Heal()
		w.answers(http.StatusUnauthorized, "a long password", w.Hosts...)
	})
}

func TestOmittedFlagsAndEmptyValuesDoNotEraseSettings(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		version, admin := w.deploy(), &pipeline{w: w, admin: true}
		on := func(flags ...string) []string {
			return append([]string{"env", "maintenance", "on", production}, flags...)
		}
		page := func() string {
			return w.Hosts[0].Send(production, httptest.NewRequest(http.MethodGet, "/", nil)).Body.String()
		}
		admin.exits(cli.ExitUsage, "would admit everybody", on("--allow", "203.0.113.7/0")...)
		admin.exits(0, "", on("--page", w.fileWith("back soon"), "--allow", "\ufeff203.0.113.7\r\n\r\n 203.0.113.8,203.0.113.9\r")...)
		admin.exits(0, "203.0.113.7, 203.0.113.8, 203.0.113.9", on("--reason", "it takes longer")...)
		require.Equal(t, "back soon", page())
		require.NotContains(t, admin.exits(0, "it takes longer", on("--page", "", "--allow", "")...), "203.0.113")
		require.Contains(t, page(), "Down for maintenance")
		admin.exits(0, "", "env", "maintenance", "off", production)

		admin.exits(cli.ExitUsage, "is empty", "env", "deploy", production, "")
		admin.exits(cli.ExitUsage, "--to is empty", "env", "rollback", production, "--to", "")
		admin.exits(cli.ExitUsage, "--from is empty", "env", "restore", production, "--from", "", "--yes")
		admin.exits(5, "hosts: web1, web2, web3; served at :8080", "env", "stop", production)

		t.Log("a new value of a label does not take the last host away")
		key, _, _ := strings.Cut(rollouts.Label, "=")
		admin.exits(0, "", "host", "label", "web3", key+"=staging")
		admin.exits(0, "", "host", "label", "web2", key+"=staging")
		admin.exits(5, "no host would run "+production, "host", "label", "web1", key+"=staging")
		w.serve(version, w.Hosts[0])
		admin.exits(0, key+"=staging", "host", "label", "web1", key+"=staging", "--yes")
	})
}

func TestEnvHomeCommandWaitsUntilTheNewHostServes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(tcpWithVolumes)
		w.giveLabel(w.Hosts[1])
		(&pipeline{w: w, admin: true}).exits(0, "", "env", "home", production, "web2", "--yes")
		require.True(t, w.Hosts[1].Serves(production))
	})
}

func TestYesDoesNotDeclareThatAnAbsentHomeIsOff(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.giveLabel(w.Hosts[1])
		w.Hosts[0].Stop()
		w.awaitPresent(2)
		script, declines := &pipeline{w: w, admin: true}, &pipeline{w: w, admin: true, typed: "n\n"}
		restore := []string{"env", "restore", production, "--to", "web2", "--yes"}
		for _, args := range [][]string{restore, {"env", "home", production, "web2", "--yes"}} {
			script.exits(5, "--old-home-is-off", args...)
			declines.exits(5, "Is it switched off", args...)
		}
		require.False(t, w.Hosts[1].Serves(production))
		script.exits(0, "live", append(restore, "--old-home-is-off")...)
		require.True(t, w.Hosts[1].Serves(production))
	})
}

func TestDataIsNotRestoredIntoAnEnvironmentThatEverybodyMayVisit(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		admin := &pipeline{w: w, admin: true}
		w.label(w.Hosts[1].Name, model.LabelRequest{Add: []string{"trial"}})
		restores := func(code int, want, settings string) {
			t.Helper()
			admin.exits(0, "stored", "env", "set", w.fileWith("{hosts: trial, name: "+settings+"}"))
			admin.exits(code, want, "env", "restore", "shop/trial", "--from", production, "--yes")
		}
		sets := func(code int, want, settings string) {
			t.Helper()
			admin.exits(code, want, "env", "set", w.fileWith("{hosts: trial, name: "+settings+"}"))
		}
		const (
			copied  = ", rollout: {watch: 0s}, copy_of: " + production
			user    = "shop/site, uses: {db: shop/trial}, "
			rule    = "access: {password_secret: SITE_PASSWORD}"
			private = "listen: private:5433"
		)
		restores(1, private, "shop/trial, listen: 5433"+copied)
		admin.exits(0, "live", "env", "deploy", "shop/trial", w.environment().Live.Version, "--wait")
		restores(1, "env deploy shop/trial --wait", "shop/trial, "+private+", rollout: {watch: 0s}, copy_of: none")
		admin.exits(0, "live", "env", "deploy", "shop/trial", "--wait")
		restores(1, "add copy_of", user+"listen: private:8090")
		restores(1, rule, user+"listen: 8090"+copied)
		restores(0, "live", user+"listen: 8090, "+rule)

		t.Log("nothing publishes the copy once it is filled")
		exposed := model.ErrExposed.Code
		sets(1, exposed, user+"listen: 8090, access: none")
		sets(0, "stored", user+"listen: private:8090, access: none")
		sets(1, exposed, user+"domains: [trial.localhost], tls: none")
		sets(1, exposed, "shop/front, domains: [front.localhost], tls: none, routes: {/api: shop/site}")
		sets(1, exposed, "shop/trial, listen: 5433")
		admin.exits(1, exposed, "env", "rollback", "shop/trial", "--wait")
		admin.exits(0, "", "env", "stop", "shop/trial", "--wait", "--yes")
		admin.exits(0, "", "env", "delete", "shop/trial", "--yes")
		sets(1, exposed, "shop/trial, listen: 5433")
		sets(0, "stored", `shop/trial, listen: 5433, access: {addresses: [0.0.0.0/0, "::/0"]}`)

		t.Log("doctor finds what an earlier daemon has allowed")
		w.exec(`UPDATE forge.environments SET settings = settings - 'access' WHERE name = 'shop/trial'`)
		require.Contains(t, w.finds(exposed).Summary, "shop/trial")
	})
}
