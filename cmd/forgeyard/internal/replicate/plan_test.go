// This file tests the decisions of a move.

package replicate

import (
	"errors"
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func parse(text string) *url.URL {
	u, _ := url.Parse(text) // The tests' URLs are valid.
	return u
}

func usualFacts() facts {
	hosts := []model.HostStatus{{Name: "server", Present: true}}
	return facts{
		Options: Options{Environment: db}, admin: *parse("postgres://admin:secret@pg.example.org:25060/defaultdb"),
		database: model.Environment{
			Name: db, Live: &model.Rollout{}, Secrets: []string{"POSTGRES_PASSWORD"},
			Settings: model.Settings{Listen: "private:5432", Backup: &model.Backup{}},
			Data:     &model.Data{Home: "server", Backup: &model.BackupStatus{Last: &model.Snapshot{}}},
		},
		applications: []application{{
			Environment: model.Environment{
				Name: shop, Live: &model.Rollout{}, Hosts: hosts, Settings: model.Settings{Name: shop, Listen: ":80"},
			},
			urls: map[string]*url.URL{urlSecret: parse(oldURL + "&sslmode=disable")}, stored: []string{urlSecret},
		}},
		source: source{
			Major: 17, Main: "postgres", Database: "postgres", Superuser: "postgres", Bytes: 1 << 30,
			Locale: locale{Encoding: "UTF8", Collate: "en_US.utf8", Ctype: "en_US.utf8"},
		},
		server: server{
			Major: 17, User: "admin", MayCreate: true, Owners: map[string]string{},
			locales: map[string]string{"en_US.utf8": "en_US.UTF-8"},
		},
	}
}

func usePatroni(f *facts) { f.proxy = parse("postgres://role:@198.18.0.1:5441/role") }

func TestObstaclesAreRefusedUnlessAccepted(t *testing.T) {
	type change = func(*facts)
	name := func(f *facts) { f.Name = "other" }
	for fact, c := range map[string]struct{ obstacle, accept change }{
		"does not run":   {obstacle: func(f *facts) { f.database.Live.Action = model.Stop }},
		"no PostgreSQL":  {obstacle: func(f *facts) { f.database.Secrets = nil }},
		"no backup":      {obstacle: func(f *facts) { f.database.Settings.Backup = nil }},
		"is a copy":      {obstacle: func(f *facts) { f.database.Settings.CopyOf = "db/other" }},
		"no record":      {obstacle: func(f *facts) { f.database.Settings.External = &model.External{} }},
		"under uses":     {obstacle: func(f *facts) { f.applications = nil }},
		"an undo":        {obstacle: func(f *facts) { f.applications[0].Undoing = "1" }},
		"taken back":     {obstacle: func(f *facts) { f.applications[0].RunsUndone = true }},
		"absent":         {obstacle: func(f *facts) { f.applications[0].Hosts[0].Present = false }},
		"has no secret":  {obstacle: func(f *facts) { clear(f.applications[0].urls) }},
		"queue":          {obstacle: func(f *facts) { f.applications[0].urls["JOBS"] = parse("pg://a@db/queue") }},
		"slot":           {obstacle: func(f *facts) { f.source.Replication = []string{"the logical slot a"} }},
		"CREATEROLE":     {obstacle: func(f *facts) { f.server.MayCreate = false }},
		"postgis":        {obstacle: func(f *facts) { f.source.Extensions = []extension{{Name: "postgis"}} }},
		"earlier":        {obstacle: func(f *facts) { f.record.role, f.Name = "shop", "other" }},
		"used":           {obstacle: func(f *facts) { f.record.InUse = true }},
		"role shop":      {func(f *facts) { f.server.Roles = []string{"shop"} }, name},
		"database shop":  {func(f *facts) { f.server.Owners["shop"] = "blog" }, name},
		"shop_template":  {func(f *facts) { f.record.role, f.server.Owners["shop_template"] = "shop", "blog" }, nil},
		"PostgreSQL 16":  {func(f *facts) { f.server.Major = 16 }, func(f *facts) { f.AllowOlderServer = true }},
		"PostgreSQL 18":  {func(f *facts) { f.server.Major = 18 }, func(f *facts) { f.Version = "pg18" }},
		"en_US.utf8":     {func(f *facts) { f.server.locales = nil }, func(f *facts) { f.AllowOtherCollation = true }},
		"lacks roles":    {func(f *facts) { f.source.Roles = []string{"a"} }, func(f *facts) { f.WithoutRoles = true }},
		"databases: old": {func(f *facts) { f.source.Others = []string{"old"} }, func(f *facts) { f.Database = "a" }},
		"logs in as reader": {func(f *facts) {
			f.source.Roles, f.server.Roles = []string{"reader"}, []string{"reader"}
			f.applications[0].urls["REPORTS"] = parse("postgres://reader@db/postgres")
		}, func(f *facts) { f.WithoutRoles = true }},
		"timed out": {obstacle: func(f *facts) {
			f.applications[0].urls, f.applications[0].readFailure = nil, errors.New("timed out")
		}},
		"may name another database": {func(f *facts) {
			f.applications[0].urls, f.source.Others, f.Database = nil, []string{"blog"}, "postgres"
		}, func(f *facts) { f.source.Others = nil }},
		"may name a role": {func(f *facts) {
			f.applications[0].urls, f.source.Roles, f.server.Roles = nil, []string{"reader"}, []string{"reader"}
		}, func(f *facts) { f.WithoutRoles = true }},
		"second": {func(f *facts) {
			usePatroni(f)
			f.record.role, f.server.Owners["shop"], f.server.Leftover = "shop", "shop", 1<<20
			f.hosts = []model.Host{{Name: "second", Disks: []model.Disk{{Free: 2 << 30}}}}
		}, func(f *facts) { f.server.Leftover = 1 << 30 }},
		"disk of /var/lib": {obstacle: func(f *facts) {
			usePatroni(f)
			f.hosts = []model.Host{{Disks: []model.Disk{{Path: "/var/lib", Free: 2 << 30}, {Free: 1 << 40}}}}
		}},
		"third": {obstacle: func(f *facts) {
			usePatroni(f)
			f.hosts = []model.Host{{Name: "third", Disks: []model.Disk{{Free: 2 << 30}}}}
		}},
	} {
		f := usualFacts()
		c.obstacle(&f)
		_, err := decide(f)
		assert.ErrorIs(t, err, errRefused, fact)
		assert.ErrorContains(t, err, fact)
		if c.accept != nil {
			c.accept(&f)
			_, err := decide(f)
			assert.NoError(t, err, fact)
		}
	}
}

func TestApplicationKeepsItsDriversOptions(t *testing.T) {
	const managed = "shop@pg.example.org:25060/shop"
	for _, c := range []struct {
		change           func(*facts)
		application, own string
	}{
		{usePatroni,
			"postgresql://shop@198.18.0.1:5441/shop?pool=5&sslmode=disable", "postgres://shop@198.18.0.1:5441/shop"},
		{func(f *facts) { f.server.Encrypted = true },
			"postgresql://" + managed + "?pool=5&sslmode=require", "postgres://" + managed + "?sslmode=require"},
		{func(f *facts) { f.admin.RawQuery = "sslmode=verify-full&sslrootcert=/home/ca.pem&password=secret" },
			"postgresql://" + managed + "?pool=5&sslmode=require", "postgres://" + managed + "?sslmode=verify-full"},
		{func(f *facts) { f.AppOptions = "sslmode=verify-full&sslrootcert=/etc/db.crt&pool=" },
			"postgresql://" + managed + "?sslmode=verify-full&sslrootcert=/etc/db.crt", "postgres://" + managed},
		{func(f *facts) { f.applications[0].urls = nil }, "postgres://" + managed, "postgres://" + managed},
		{func(f *facts) { f.applications[0].urls, f.admin = nil, *parse("postgres://admin.team@pooler/postgres") },
			"postgres://shop.team@pooler/shop", "postgres://shop.team@pooler/shop"},
	} {
		f := usualFacts()
		c.change(&f)
		p, err := decide(f)
		require.NoError(t, err)
		assert.Equal(t, map[string]map[string]string{shop: {urlSecret: c.application}, db: {urlSecret: c.own}}, p.urls)
		assert.Equal(t, f.proxy != nil, p.change(f.database).Settings.External.Disk == patroniDisk)
	}
}

func TestTheUsersOwnMaintenanceIsLeftAlone(t *testing.T) {
	f := usualFacts()
	f.applications[0].Maintenance = &model.Maintenance{}
	p, err := decide(f)
	require.NoError(t, err)
	assert.Equal(t, []string{shop}, p.Stops)
	assert.Equal(t, []string{db}, p.closes)
	assert.Contains(t, p.localeOptions, "LC_COLLATE E'en_US.UTF-8'")
}

func TestAdviceForANewerImageNamesTheVolumeFrom18On(t *testing.T) {
	for major, want := range map[int]string{
		17: "postgres:17 in its", 18: "postgres:18 and the volume data: /var/lib/postgresql in its",
	} {
		f := usualFacts()
		f.source.Major, f.server.Major = 16, major
		_, err := decide(f)
		_, hint := describe(err)
		assert.Contains(t, hint, want)
	}
}
