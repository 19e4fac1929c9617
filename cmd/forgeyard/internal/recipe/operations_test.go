// This file tests the decisions of the recipes' operations. The tests of testkit/suites/services run them against fleets.

package recipe

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestAUsersOwnPasswordReachesTheURL(t *testing.T) {
	const punctuation = ` !"#$%&'()*+,-./:;<=>?@[\]^_` + "`{|}~"
	f := newScriptFolder(t, plainPostgres())
	for file, want := range map[string]string{
		"k7@Rw/2#xq9\n":        "k7@Rw/2#xq9",
		"50%25off":             "50%25off",
		punctuation + "\n":     punctuation,
		"\ufeffsecret\r\n\r\n": "secret",
		"":                     "",
		"\r\n":                 "",
		"two\nlines\n":         "",
		"grüße\n":              "",
	} {
		f.put("secrets/password", file)
		password, err := readPassword(filepath.Join(f.dir, "secrets/password"))
		require.Equal(t, want == "", errors.Is(err, errFiles), "%q", file)
		server := model.Settings{Listen: "private:5433", Env: map[string]string{"POSTGRES_USER": "our shop"}}
		address, err := url.Parse(postgresKind.url(server, "db", password))
		require.NoError(t, err)
		got, _ := address.User.Password()
		assert.Equal(t, []string{"our shop", want, "db:5433", "/our shop"}, []string{address.User.Username(), got, address.Host, address.Path})
	}
}

func TestUsesIsEditedInAnyYAMLStyle(t *testing.T) {
	const head = "name: shop/production\nhosts: [web]\n"
	for text, usesAfterwards := range map[string]int{
		"name: shop/production\nhosts: [web]":                                            1,
		head + "uses: {}\n":                                                              1,
		head + "uses: {db: db/production} # note\n":                                      2,
		head + "uses:\n  # note\n    db: db/production\nenv: {}":                         2,
		head + "uses: # note\n\n  db: db/production\n":                                   2,
		head + "# uses: {redis: redis/production}\n":                                     1,
		"\ufeff" + strings.ReplaceAll(head+"uses:\n  db: db/production\n", "\n", "\r\n"): 2,
		head + "uses: {redis: redis/other}\n":                                            0,
		head + "uses:\nenv:\n  a: b\n":                                                   0,
		"{name: shop/production, hosts: [web]}":                                          0,
	} {
		f := scriptFolder{t, t.TempDir()}
		f.put("real.yaml", text)
		link := filepath.Join(f.dir, "production.yaml")
		require.NoError(t, os.Symlink("real.yaml", link))
		file, err := readEnvironment(link)
		require.NoError(t, err, text)
		require.Equal(t, usesAfterwards > 0, file.addUse("redis", "redis/production"), text)
		after := string(read(t, f.dir, "real.yaml"))
		if usesAfterwards == 0 {
			assert.Equal(t, text, after)
			continue
		}
		file, err = readEnvironment(link)
		require.NoError(t, err, after)
		assert.Len(t, file.Uses, usesAfterwards, after)
		assert.Equal(t, strings.Count(text, "#"), strings.Count(after, "#"))
	}
}

// runningFleet returns the originals of enterProject, as a fleet would report them.
func runningFleet(t *testing.T) map[string]model.Environment {
	fleet := map[string]model.Environment{}
	for _, file := range FindNeighbours(".") {
		service, err := file.service()
		if file.CopyOf == "" {
			require.NoError(t, err)
			fleet[file.Name] = model.Environment{
				Name: file.Name, Settings: file.Settings, Live: &model.Rollout{Version: "1"}, Secrets: service.Secrets,
				Data: &model.Data{Volumes: []string{"data"}, Backup: &model.BackupStatus{Last: &model.Snapshot{ID: "0badcafe"}}},
			}
		}
	}
	return fleet
}

func planAfter(t *testing.T, script string, change func(*refillFacts)) (refillPlan, error) {
	f := enterProject(t)
	writeCopy(t, StagingRequest{Environment: "shop/staging"})
	facts := refillFacts{
		Refilling: Refilling{Dir: "staging", Environment: "shop/staging", OriginalDomain: "shop.example.org", Shared: []string{"SECRET_KEY_BASE"}},
		fleet:     runningFleet(t), passwords: map[string]string{"shop/staging": "site", "db/staging": "rows", "redis/staging": "jobs"},
		given: map[string]map[string]string{"shop/staging": {"MAIL_KEY": "test", "DATABASE_URL": "postgres://postgres:live@db:5432"}},
	}
	out, err := f.run(script)
	require.NoError(t, err, out)
	if change != nil {
		change(&facts)
	}
	if facts.files, err = readCopies(facts.Dir, facts.Environment); err != nil {
		return refillPlan{}, err
	}
	return planRefill(facts)
}

func TestRefillFollowsTheEditedFiles(t *testing.T) {
	plan, err := planAfter(t, `cd staging; cp db-staging.yaml old.yaml; sed -i 's/5433/6000/; s/$/\r/' db-staging.yaml
		sed -i 's|  db: db/staging|  main: db/staging\n  mail: catcher/test|' shop-staging.yaml`, nil)
	require.NoError(t, err)
	require.Len(t, plan.copies, 3)
	assert.Equal(t, map[string]string{
		"MAIL_KEY": "test", "SITE_PASSWORD": "site", "DATABASE_URL": "postgres://postgres:rows@main:6000/postgres", "REDIS_URL": "redis://:jobs@redis:6380/0",
	}, plan.copies[2].secrets)
	assert.Equal(t, []string{"DATABASE_URL", "MAIL_KEY", "REDIS_URL", "SECRET_KEY_BASE"}, plan.copies[2].passed)
}

func TestRefillRefusals(t *testing.T) {
	editFleet := func(name string, edit func(*model.Environment)) func(*refillFacts) {
		return func(f *refillFacts) { e := f.fleet[name]; edit(&e); f.fleet[name] = e }
	}
	for _, c := range []struct {
		fault        *access.Fault
		fact, script string
		change       func(*refillFacts)
	}{
		{errFiles, "shop-staging.yaml", "cp production.yaml staging/shop-staging.yaml", nil},
		{errFiles, "db-staging.yaml", "sed -i 's|^name: .*|name: db/other|' staging/db-staging.yaml", nil},
		{errFiles, "db-staging.yaml", "echo '[' >>staging/db-staging.yaml", nil},
		{errFiles, "db/production", "sed -i 's|db: db/staging|db: db/production|' staging/shop-staging.yaml", nil},
		{errFiles, "db/production", "rm staging/db-*; sed -i 's|db: db/staging|db: db/production|' staging/shop-staging.yaml", nil},
		{errFiles, "db/production", "echo 'rollout: {backup_first: [db/production]}' >>staging/shop-*.yaml", nil},
		{errFiles, "access", "sed -i 's/^access: .*/access: none/' staging/shop-staging.yaml", nil},
		{errFiles, "REDIS_URL", "", func(f *refillFacts) { f.Shared = []string{"REDIS_URL"} }},
		{errFiles, "MAIL_KEY", "", func(f *refillFacts) { f.given = nil }},
		{errFiles, "db-staging.password", "", func(f *refillFacts) { delete(f.passwords, "db/staging") }},
		{errMisfit, "other.example.org", "", func(f *refillFacts) { f.OriginalDomain = "other.example.org" }},
		{errMisfit, "--with-redis", "", func(f *refillFacts) { f.WithRedis = true }},
		{errMisfit, "backed up", "", editFleet("db/production", func(e *model.Environment) { e.Data.Backup = nil })},
		{errMisfit, "redis/production", "rm staging/redis-*; sed -i /redis/d staging/shop-staging.yaml", nil},
		{errMisfit, "db/production", "", func(f *refillFacts) { delete(f.fleet, "db/production") }},
		{errMisfit, "db/staging", "", editFleet("db/staging", func(*model.Environment) {})},
		{errMisfit, "db/production", "", editFleet("db/production", func(e *model.Environment) { e.Live.Action = model.Stop })},
	} {
		_, err := planAfter(t, c.script, c.change)
		assert.ErrorIs(t, err, c.fault, c.script)
		assert.ErrorContains(t, err, c.fact, c.script)
	}
}

func TestNewPasswordKeepsTheRestOfAURL(t *testing.T) {
	for present, want := range map[string]string{
		"postgresql://postgres:old@db:5432/shop?pool=25&sslmode=disable": "postgresql://postgres:a%40b@db:5432/shop?pool=25&sslmode=disable",
		"postgres://reports:old@db/shop":                                 "",
		"postgres://postgres:old@managed.example.org/shop":               "",
		"host=db password=old":                                           "",
	} {
		plan, err := planPassword(passwordFacts{
			serverFolder: serverFolder{kind: postgresKind}, server: model.Environment{Live: &model.Rollout{}}, pending: "a@b",
			users: []serverUser{{name: "shop/production", host: "db", url: present}},
		})
		require.NoError(t, err)
		assert.Equal(t, want, plan.urls["shop/production"])
		assert.Equal(t, want == "", len(plan.others) == 1)
	}
}

func TestOlderFileChangesNoPasswordOfADatabaseElsewhere(t *testing.T) {
	moved := model.Settings{External: &model.External{URLSecret: "DATABASE_URL"}}
	_, err := planPassword(passwordFacts{
		PasswordChange: PasswordChange{ReplaceURL: true}, serverFolder: serverFolder{kind: postgresKind},
		server: model.Environment{Live: &model.Rollout{}, Settings: moved},
		users:  []serverUser{{name: "shop/production", host: "db", unreadable: errStopped}},
	})
	require.ErrorIs(t, err, errFiles)
	require.ErrorContains(t, err, "external database")
}

func TestRemovalWithoutAFolderTakesOnlyTheApplicationsOwnCopies(t *testing.T) {
	environment := func(name, copyOf string, uses ...string) model.Environment {
		e := model.Environment{Name: name, Settings: model.Settings{CopyOf: copyOf, Uses: map[string]string{}}}
		for _, used := range uses {
			e.Settings.Uses[used] = used
		}
		return e
	}
	all := []model.Environment{
		environment("api/pr-1", "api/production", "db/pr-1-reports"),
		environment("db/pr-1", "db/production"), environment("db/pr-1-reports", "db/reports"),
		environment("db/pr-12", "db/production"), environment("mail/pr-1", ""),
		environment("redis/pr-1", "redis/production"), environment("search/staging", "search/production"),
		environment("shop/pr-1", "shop/production",
			"api/pr-1", "db/pr-1", "db/pr-12", "mail/pr-1", "redis/pr-1", "search/staging"),
		environment("wiki/pr-1", "wiki/production", "redis/pr-1"),
	}
	files, err := findCopies(all, "shop/pr-1")
	require.NoError(t, err)
	copies, _ := files.names()
	require.ElementsMatch(t, []string{"api/pr-1", "db/pr-1", "db/pr-1-reports", "shop/pr-1"}, copies)
	require.Equal(t, "shop/pr-1", files.application().Name)
	require.Less(t, slices.Index(copies, "db/pr-1-reports"), slices.Index(copies, "api/pr-1"))
	for _, name := range []string{"mail/pr-1", "shop/typo"} {
		_, err := findCopies(all, name)
		require.ErrorIs(t, err, errMisfit)
	}
}
