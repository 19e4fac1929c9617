// This file tests that a plain variable never takes the place of a secret, in whichever order the two arrive.

package services

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	storedURL       = "postgres://shop:4f9d2c7be1a04c55@db/shop"
	developmentFile = "APP_NAME=Shop\nDATABASE_URL=sqlite:///db.sqlite3\n"
	withDatabase    = good + "\nsecrets: [DATABASE_URL]"
)

func (w *world) storeDatabaseURL() {
	w.piping(storedURL).exits(0, "stored", "secret", "set", "DATABASE_URL", "--env", production)
}

func TestDotenvFromDevelopmentLeavesTheStoredDatabaseURL(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.storeDatabaseURL()
		admin := w.piping(developmentFile)
		admin.exits(0, "left out DATABASE_URL", envVar("import", "-")...)
		admin.exits(1, "--stored-secret DATABASE_URL", envVar("set", "DATABASE_URL=sqlite:///db.sqlite3")...)
		admin.exits(1, "FY-SVC-001", envVar("import", "-", "--plain", "DATABASE_URL", "--replace", "DATABASE_URL")...)
		admin.exits(0, passed, w.shipping(withDatabase)...)
		w.haveVariable("DATABASE_URL", storedURL)
		w.haveVariable("APP_NAME", "Shop")
	})
}

func TestDeploymentIsRefusedWhileAnEarlierPlainValueHidesItsSecret(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping(developmentFile)
		admin.exits(0, "DATABASE_URL", envVar("import", "-")...)
		w.deploy()
		w.storeDatabaseURL()

		job, before := w.shipping(withDatabase), w.rolloutCount()
		admin.exits(1, "--stored-secret DATABASE_URL", "env", "plan", production, w.release(withDatabase))
		refusal := admin.exits(1, "FY-SVC-003", job...)
		require.Equal(t, before, w.rolloutCount())

		t.Log("a channel does not deploy it either")
		admin.exits(0, "stable", "release", "channel", "set", "shop/stable")
		w.set(func(s *model.Settings) { s.Follow = "shop/stable" })
		admin.exits(1, "--stored-secret DATABASE_URL", job...)
		w.haveVariable("DATABASE_URL", "sqlite:///db.sqlite3")
		w.set(func(s *model.Settings) { s.Follow = "" })

		advice := regexp.MustCompile(`env var set \S+ --stored-secret \w+`).FindString(refusal)
		admin.exits(0, "live", strings.Fields(advice)...)
		admin.exits(0, passed, job...)
		w.haveVariable("DATABASE_URL", storedURL)
	})
}

func TestImportAndTheEnvironmentsFileDoNotOverrideEachOtherSilently(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.set(func(s *model.Settings) { s.Env = map[string]string{"DATABASE_URL": "sqlite:////data/shop.db"} })
		w.piping(developmentFile).exits(0, "left out DATABASE_URL", envVar("import", "-")...)

		file := w.piping("").exits(0, "DATABASE_URL", "env", "settings", production)
		file = strings.Replace(file, "DATABASE_URL", "APP_NAME", 1)
		w.piping(file).exits(0, "env var unset "+production+" APP_NAME", "env", "set", "-")
	})
}
