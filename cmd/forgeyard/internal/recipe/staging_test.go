// This file tests what the staging recipe copies, and what it and its script refuse.

package recipe

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const productionFile = `name: shop/production
hosts: [env=production]
domains: [shop.example.org, www.example.org]
redirect_to: shop.example.org
listen: 8080
follow: shop/production
count: {worker: 4}
limits: {web: {memory: 1GiB, cpus: 0.5}}
uses: {db: db/production, redis: redis/production}
rollout: {backup_first: [db/production]}
access: {addresses: [203.0.113.7]}
backup: {repository: "s3:https://s3.example.org/shop", secrets: [RESTIC_PASSWORD]}
env:
  RAILS_ENV: production
  TZ: Europe/Berlin
  THREADS: 5
  SMTP_AUTH: "true"
  DATABASE_URL: postgres://postgres:live@db:5432/postgres?pool=25
  CACHE: 10.0.0.7:11211
  PGPASSWORD: letmein
  UPLOADS: shop-uploads
`

func plainRedis() Redis {
	return Redis{Store: Store{Environment: "redis/production", Application: "shop/production", Labels: []string{"env=production"}, Port: 6379}}
}

// enterProject changes into a folder with the files of an application, its PostgreSQL and its Redis.
func enterProject(t *testing.T) scriptFolder {
	f := scriptFolder{t, t.TempDir()}
	t.Chdir(f.dir)
	database := plainPostgres()
	database.Port, database.Repository = 5432, bucket
	write(t, "postgres", database)
	write(t, "redis", plainRedis())
	f.put("production.yaml", productionFile)
	f.put("service.yaml", "image: shop:1\nsecrets: [DATABASE_URL, SECRET_KEY_BASE, MAIL_KEY]")
	return f
}

// writeCopy writes a staging recipe into a folder named after the new environment. It returns the
// settings of the copied environments, and the recipe's messages to the user.
func writeCopy(t *testing.T, in StagingRequest) (map[string]model.Settings, string) {
	in.From = append([]string{"production.yaml"}, in.From...)
	r, err := NewStaging(in)
	require.NoError(t, err)
	dir := filepath.Base(in.Environment)
	require.Empty(t, write(t, dir, r)[Kept])
	copies, told := map[string]model.Settings{}, ""
	for _, file := range FindNeighbours(dir) {
		copies[file.Name] = file.Settings
	}
	for _, step := range r.Next(dir) {
		told += step.Purpose + "\n"
	}
	return copies, told
}

func TestStagingCopyHasNoReferenceToProduction(t *testing.T) {
	enterProject(t)
	copies, told := writeCopy(t, StagingRequest{Environment: "shop/staging", Domain: "staging.example.org", Shared: []string{"SECRET_KEY_BASE"}})
	assert.Equal(t, map[string]model.Settings{
		"shop/staging": {
			Name: "shop/staging", CopyOf: "shop/production", Hosts: []string{"env=production"}, Domains: []string{"staging.example.org"},
			Access: &model.Access{PasswordSecret: "SITE_PASSWORD"}, Background: new(false),
			Uses:   map[string]string{"db": "db/staging", "redis": "redis/staging"},
			Limits: map[string]model.Limits{"web": {Memory: "1GiB", CPUs: "0.5"}},
			Env:    map[string]string{"RAILS_ENV": "production", "TZ": "Europe/Berlin", "THREADS": "5", "SMTP_AUTH": "true"},
		},
		"db/staging": {
			Name: "db/staging", CopyOf: "db/production", Hosts: []string{"true"}, Listen: "private:5433",
			Env: map[string]string{"POSTGRES_INITDB_ARGS": "--auth-host=scram-sha-256"},
		},
		"redis/staging": {Name: "redis/staging", CopyOf: "redis/production", Hosts: []string{"env=production"}, Listen: "private:6380"},
	}, copies)
	assert.Contains(t, told, "lacks their values: CACHE, DATABASE_URL, PGPASSWORD, UPLOADS\n")
	assert.Contains(t, told, "staging/secrets/shop-staging.env for: MAIL_KEY\n")
	assert.NotRegexp(t, "live|letmein", string(read(t, "staging", "shop-staging.yaml")))
}

func TestEachStagingCopyGetsAndKeepsItsOwnPorts(t *testing.T) {
	enterProject(t)
	for range 2 {
		for _, c := range [][3]string{{"drill", "127.0.0.1:8081", "private:5433"}, {"staging", "127.0.0.1:8082", "private:5434"}} {
			copies, _ := writeCopy(t, StagingRequest{Environment: "shop/" + c[0]})
			assert.Equal(t, c[1], copies["shop/"+c[0]].Listen)
			assert.Equal(t, c[2], copies["db/"+c[0]].Listen)
		}
	}
}

func TestStagingRecipeDoesNotCopyADatabaseProxyEnvironment(t *testing.T) {
	f := enterProject(t)
	write(t, "patroni", shop())
	f.put("production.yaml", "{name: shop/production, hosts: [web], listen: 80, uses: {db: patroni/production}}")
	copies, told := writeCopy(t, StagingRequest{Environment: "shop/staging", From: []string{"patroni/proxy/environment.yaml"}})
	require.Len(t, copies, 1)
	assert.Empty(t, copies["shop/staging"].Uses)
	assert.Contains(t, told, "does not use patroni/production")
	assert.Contains(t, told, "for: DATABASE_URL, SECRET_KEY_BASE, MAIL_KEY")
}

func TestStagingRecipeRefusesBadInput(t *testing.T) {
	for want, change := range map[string]func(scriptFolder, *StagingRequest){
		"--from: name the":                         func(_ scriptFolder, in *StagingRequest) { in.From = nil },
		"no such file":                             func(_ scriptFolder, in *StagingRequest) { in.From = []string{"live.yaml"} },
		"--from: service.yaml":                     func(_ scriptFolder, in *StagingRequest) { in.From = []string{"service.yaml"} },
		"write it like shop/staging":               func(_ scriptFolder, in *StagingRequest) { in.Environment = "staging/shop" },
		"describes shop/production":                func(_ scriptFolder, in *StagingRequest) { in.Environment = "shop/production" },
		"belongs to shop/production":               func(_ scriptFolder, in *StagingRequest) { in.Domain = "WWW.example.org." },
		"leave out the scheme":                     func(_ scriptFolder, in *StagingRequest) { in.Domain = "https://staging.example.org" },
		"write into production":                    func(_ scriptFolder, in *StagingRequest) { in.Shared = []string{"REDIS_URL"} },
		"only the names of secrets":                func(_ scriptFolder, in *StagingRequest) { in.Shared = []string{"KEY=$(value)"} },
		"real.yaml describes db/stag":              func(f scriptFolder, _ *StagingRequest) { f.put("real.yaml", "{name: db/staging, hosts: [a]}") },
		"name the right one":                       func(f scriptFolder, _ *StagingRequest) { f.put("redis/old.yaml", "{name: db/production, hosts: [a]}") },
		"no valid environment file for redis/prod": func(f scriptFolder, _ *StagingRequest) { f.put("redis/environment.yaml", "") },
		"is a copy itself":                         func(f scriptFolder, _ *StagingRequest) { f.put("production.yaml", productionFile+"copy_of: shop/live") },
	} {
		in := StagingRequest{Environment: "shop/staging", From: []string{"production.yaml"}}
		change(enterProject(t), &in)
		_, err := NewStaging(in)
		assert.ErrorContains(t, err, want)
	}
}

func TestStagingScriptRefusesSettingsThatPointAtProduction(t *testing.T) {
	// This fake forgeyard simulates a fleet with the three original environments, and records every command that would change something.
	const fleet = `forgeyard() { case "$1 $2" in
	"env list") printf 'environment/%s/production\n' shop db redis ;;
	"env status") printf 'live:\n  action: deploy\n  version: "1"\n' ;;
	"env settings") cat stored ;;
	*) echo "$*" >>changes; return 1 ;;
	esac; }; `
	const stored = "domains:\n  - shop.example.org\nuses:\n  db: db/production\n  redis: redis/production\n"
	for edit, want := range map[string]string{
		"cp production.yaml staging/shop-staging.yaml":                           "needs the lines name: shop/staging",
		"sed -i 's|^name: .*|name: db/production|' staging/db-staging.yaml":      "needs the lines name: db/staging",
		"sed -i 's|db: db/staging|db: db/production|' staging/shop-staging.yaml": "names db/production, which a copy must not use",
		"echo 'rollout: {backup_first: [db/production]}' >>staging/shop-*.yaml":  "names db/production, which a copy must not use",
		"sed -i 's/^access: .*/access: none/' staging/shop-staging.yaml":         "needs an access rule",
		"sed -i s/shop.example/other.example/ stored":                            "of this fleet does not serve shop.example.org",
		"echo '  search: search/production' >>stored":                            "but these files were written for db/production redis/production",
		"echo 'two words' >staging/secrets/db-staging.password":                  "must be one line of letters",
		"sed -i 's/$/\\r/' staging/*.yaml staging/secrets/*.password":            "",
	} {
		f := enterProject(t)
		writeCopy(t, StagingRequest{Environment: "shop/staging"})
		f.put("stored", stored)
		out, err := f.run(fleet + edit + "; staging/refill.sh")
		assert.Error(t, err)
		assert.Contains(t, out, want)
		_, err = os.Stat("changes")
		assert.Equal(t, want != "", os.IsNotExist(err), out)
	}
}

func TestRedisRecipeEditsTheUsesFieldInAnyYAMLStyle(t *testing.T) {
	const fleet = `forgeyard() { [ "$1 $2" != "env settings" ] || echo 'name: shop/production'; [ "$3" != - ] || cat >/dev/null; }; bash install.sh`
	const head = "name: shop/production\nhosts: [web]\n"
	redis := plainRedis()
	redis.ApplicationFile = "it's live.yaml"
	for text, usesAfterwards := range map[string]int{
		"name: shop/production\nhosts: [web]":                                            1,
		head + "uses: {}\n":                                                              1,
		head + "uses: {db: db/production} # note\n":                                      2,
		head + "uses:\n  # note\n    db: db/production\nenv: {}":                         2,
		head + "uses: {redis: redis/production}\n":                                       1,
		head + "# uses: {redis: redis/production}\n":                                     1,
		"\ufeff" + strings.ReplaceAll(head+"uses:\n  db: db/production\n", "\n", "\r\n"): 2,
		head + "uses:\nenv:\n  a: b\n":                                                   0,
		"{name: shop/production, hosts: [web]}":                                          0,
		"name: shop/other\nhosts: [web]\n":                                               0,
	} {
		f := newScriptFolder(t, redis)
		f.put(redis.ApplicationFile, text)
		out, err := f.run(fleet)
		require.NoError(t, err, out)
		file, err := readEnvironment(filepath.Join(f.dir, redis.ApplicationFile))
		require.NoError(t, err, text)
		assert.Len(t, file.Uses, usesAfterwards, text)
		if usesAfterwards == 0 {
			assert.Equal(t, text, string(read(t, f.dir, redis.ApplicationFile)))
			assert.Contains(t, out, "Add redis: redis/production under uses")
		} else {
			assert.Equal(t, "redis/production", file.Uses["redis"])
		}
	}
}

func TestAppRecipeAddsPreRolloutBackupsOnlyForBackedUpDatabases(t *testing.T) {
	enterProject(t)
	for database, want := range map[string]int{"db/production": 1, "redis/production": 0, "db/elsewhere": 0} {
		a, dir := plainApp(), t.TempDir()
		a.Database, a.Neighbours = database, FindNeighbours(".")
		write(t, dir, a)
		settings, _ := parse(t, dir, "production.yaml")
		assert.Len(t, settings.Rollout.Backups(), want, database)
	}
}
