// This file tests that restoring an older database does not change who may visit a site whose hosts have kept running.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// keep asserts that each host has kept the given number of access or maintenance rules that a database
// restore had lost. It first waits until every host has reported.
func (w *world) keep(rules int) {
	w.t.Helper()
	w.Await("all hosts confirm", func() bool { return w.environment().AwaitingRules == nil })
	require.Len(w.t, w.environment().KeptRules, rules*len(w.Hosts))
}

func TestHostsKeepNewerAccessRulesAfterADatabaseRestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.deploy()
		admin := &pipeline{w: w, admin: true}
		admin.exits(0, "", "env", "maintenance", "on", production)
		restore := w.backUp()
		w.try(good, model.Live)
		admin.exits(0, "", "env", "maintenance", "off", production)
		w.store("first password")
		w.protectWithSlowHost()

		w.recoverDatabase(restore)
		w.keep(2)
		w.Hosts[0].Reboot()
		w.answers(http.StatusOK, "first password", w.Hosts...)
		w.answers(http.StatusUnauthorized, "", w.Hosts...)
		require.Contains(t, w.finds("FY-SVC-026").Evidence, "keeps an access rule")

		t.Log("a change of maintenance takes effect although the database has it already, and leaves the site private")
		admin.exits(0, "", "env", "maintenance", "on", production)
		w.answers(http.StatusServiceUnavailable, "first password", w.Hosts...)
		admin.exits(0, "", "env", "maintenance", "off", production)
		w.answers(http.StatusOK, "first password", w.Hosts...)
		w.keep(1)

		t.Log("a pipeline with an older file leaves it private too, and an operator can open it")
		admin.exits(0, "keeping access", w.shipping(good, "--settings", w.settingsFile("env: {A: b}"))...)
		w.answerNow(http.StatusUnauthorized, w.Hosts...)
		admin.exits(0, "web1 keeps an access rule", "env", "status", production)
		admin.exits(0, "everybody may visit", "env", "set", w.settingsFile("env: {A: b}", "access: none"))
		w.answerNow(http.StatusOK, w.Hosts...)
		w.keep(0)
	})
}

func TestRestoreDoesNotReinstateAnOldSitePassword(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.deploy()
		w.store("leaked password")
		w.protectWithSlowHost()
		restore := w.backUp()
		w.store("second password")
		admin := &pipeline{w: w, admin: true}
		admin.exits(0, "", "env", "maintenance", "on", production)

		w.recoverDatabase(restore)
		w.keep(2)
		admin.exits(5, "brings back the password", "env", "set", w.settingsFile("access: {password_secret: PASSWORD}"))
		admin.exits(5, "brings back the password", w.shipping(good, "--settings", w.settingsFile("access: {password_secret: PASSWORD, user: team}"))...)
		w.answers(http.StatusUnauthorized, "leaked password", w.Hosts...)
		w.answers(http.StatusServiceUnavailable, "second password", w.Hosts...)
		admin.exits(0, "", "env", "maintenance", "off", production)
		w.store("third password") // The restored database has forgotten the second password, so the third one reuses its version number.
		w.keep(0)
		w.answers(http.StatusOK, "third password", w.Hosts...)
	})
}
