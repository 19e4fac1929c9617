// This file tests what the staging recipe copies, and what it refuses.

package recipe

import (
	"path/filepath"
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
	return Redis{Environment: "redis/production", Application: "shop/production", Labels: []string{"env=production"}, Port: 6379}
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
	newPatroniFolder(t, "patroni")
	f.put("production.yaml", "{name: shop/production, hosts: [web], listen: 80, uses: {db: patroni/production}}")
	copies, told := writeCopy(t, StagingRequest{Environment: "shop/staging", From: []string{"patroni/proxy/environment.yaml"}})
	require.Len(t, copies, 1)
	assert.Empty(t, copies["shop/staging"].Uses)
	assert.Contains(t, told, "does not use patroni/production")
	assert.Contains(t, told, "for: DATABASE_URL, SECRET_KEY_BASE, MAIL_KEY")
}

func TestStagingRecipeCopiesNoRoute(t *testing.T) {
	f := enterProject(t)
	f.put("production.yaml", "{name: shop/production, hosts: [web], domains: [shop.test], routes: {/api: api/live}}")
	copies, told := writeCopy(t, StagingRequest{Environment: "shop/staging"})
	assert.Empty(t, copies["shop/staging"].Routes)
	assert.Contains(t, told, "no routes to api/live")
}

func TestStagingRecipeRefusesTheFolderOfAnotherCopy(t *testing.T) {
	enterProject(t)
	writeInto := func(environment string) error {
		r, err := NewStaging(StagingRequest{Environment: environment, From: []string{"production.yaml"}})
		require.NoError(t, err)
		_, err = Write("staging", r)
		return err
	}
	require.NoError(t, writeInto("shop/staging2"))
	require.NoError(t, writeInto("shop/staging2"))
	require.ErrorContains(t, writeInto("shop/staging"), "not for shop/staging;")
	require.NoFileExists(t, "staging/shop-staging.yaml")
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
