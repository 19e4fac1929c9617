// This file tests `forgeyard ship` and `env var set` while a host is disconnected, and after a restore of the database.

package services

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestShipAndEnvVarRequireTheAbsentFlagWhileAHostIsDown(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("the-api-key")
		admin.exits(0, passed, w.shipping(good, "--image", "127.0.0.1:5000/shop:1")...)
		first := w.environment().Live.Version
		w.Net.Isolate(w.Hosts[2].Address())
		w.awaitPresent(2)

		job, change := w.shipping(good, "--keep-image"), envVar("set", "MODE=new", "--secret", "API_KEY")
		admin.exits(1, "--absent 1", job...)
		admin.exits(1, "--absent 1", change...)
		admin.exits(0, "no secrets", "secret", "list")
		w.serve(first, w.Hosts...)

		admin.exits(0, "live", append(change, "--absent", "1")...)
		admin.exits(0, passed, append(job, "--absent", "1")...)
		second := w.environment().Live.Version
		require.NotEqual(t, first, second)
		w.serve(second, w.Hosts[:2]...)
		w.Net.HealAll()
		w.serve(second, w.Hosts...)
		w.haveVariable("MODE", "new")
		w.haveVariable("API_KEY", "the-api-key")
	})
}

func TestOutdatedDatabaseBlocksKeepImageAndVariableChangesUntilARedeploy(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := w.piping("")
		admin.exits(0, "stored", envVar("set", "MODE=saved")...)
		admin.exits(0, passed, w.shipping(good, "--image", "127.0.0.1:5000/shop:1")...)
		restore := w.backUp()
		job := w.shipping(good, "--image", "127.0.0.1:5000/shop:2")
		admin.exits(0, passed, job...)
		admin.exits(0, "live", envVar("set", "MODE=lost", "--wait-for-watch")...)
		newer := w.environment().Live.Version
		w.recoverDatabase(restore)
		w.awaitPresent(3)
		w.Await("the hosts report the newer revision", func() bool { return w.environment().Hosts[0].Holds })

		t.Log("commands that start from the database's live release would bring the old image back")
		admin.exits(1, "which the database lacks", w.shipping(good, "--keep-image")...)
		out := admin.exits(1, "which the database lacks", envVar("set", "NEXT=1")...)
		w.serve(newer, w.Hosts...)
		w.haveVariable("MODE", "lost")

		advice := regexp.MustCompile(`env deploy .*`).FindString(out)
		admin.exits(0, "live", strings.Fields(strings.Replace(advice, "VERSION", newer, 1)+" --wait")...)
		admin.exits(0, passed, job...)
		admin.exits(0, "live", envVar("set", "NEXT=1")...)
		w.serve(newer, w.Hosts...)
		w.haveVariable("MODE", "saved")
		w.haveVariable("NEXT", "1")
	})
}
