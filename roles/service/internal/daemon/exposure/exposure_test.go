// This file tests which changes would let strangers read a copy of production.

package exposure

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const source, data, application, other = "db/production", "db/staging", "shop/staging", "web/staging"

// private returns a fleet whose copy of a database is used by a site with an access rule.
func private() Fleet {
	uses := map[string]string{"db": data}
	return Fleet{
		Fills: []Fill{{Data: data, Source: source}},
		Settings: map[string]model.Settings{
			source:      {Listen: ":5432"},
			data:        {Listen: "private:5433", CopyOf: source},
			application: {Listen: ":8081", CopyOf: "shop/production", Uses: uses, Access: &model.Access{}},
		},
		Revisions: map[string][]Revision{application: {{Listen: ":8081", Uses: uses}}},
	}
}

func TestChangeThatLetsStrangersReadACopyIsFound(t *testing.T) {
	domains, uses, rule := []string{"example.org"}, map[string]string{"db": data}, &model.Access{}
	for name, c := range map[string]struct {
		of           string
		settings     model.Settings
		want         string // the site that would admit strangers
		isOfRevision bool
	}{
		"copy_of in place of the rule": {
			application, model.Settings{Domains: domains, Uses: uses, CopyOf: "x"}, application, false,
		},
		"a public port of the data": {data, model.Settings{Listen: ":5433", CopyOf: source}, data, false},
		"a public address":          {data, model.Settings{Listen: "203.0.113.7:5433"}, data, false},
		"a private address":         {data, model.Settings{Listen: "10.0.0.7:5433"}, "", false},
		"a public port with a rule": {data, model.Settings{Listen: ":5433", Access: rule}, "", false},
		"a new public user":         {other, model.Settings{Domains: domains, Uses: uses}, other, false},
		"a new private user":        {other, model.Settings{Listen: "127.0.0.1:80", Uses: uses}, "", false},
		"an unrelated site":         {other, model.Settings{Domains: domains}, "", false},
		"a user of a user": {
			other, model.Settings{Domains: domains, Uses: map[string]string{"api": application}}, other, false,
		},
		"a user by backup_first": {
			other, model.Settings{Domains: domains, Rollout: model.Policy{BackupFirst: &[]string{data}}}, other, false,
		},
		"a route to the data": {
			other, model.Settings{Domains: domains, Routes: map[string]string{"/db": data}}, other, false,
		},
		"a route behind a rule": {
			other, model.Settings{Domains: domains, Routes: map[string]string{"/db": data}, Access: rule}, "", false,
		},
		"a route to a site with a rule": {
			other, model.Settings{Domains: domains, Routes: map[string]string{"/api": application}}, "", false,
		},
		"the rule goes before the port": {
			application, model.Settings{Listen: "private:8081", Uses: uses}, application, true,
		},
		"the rule goes before the use": {application, model.Settings{Listen: ":8081"}, application, true},
	} {
		change := Change{Environment: c.of, Settings: &c.settings}
		leak, found := private().Opens(change)
		require.Equal(t, c.want, leak.Site, name)
		require.Equal(t, c.isOfRevision, found && private().With(change).IsOfRevision(leak), name)
	}
}

func TestOpenLeakBlocksOnlyAnotherRestore(t *testing.T) {
	public := Change{Environment: data, Settings: &model.Settings{Listen: ":5433", CopyOf: source}}
	f := private().With(public)
	require.Len(t, f.Leaks(), 1)
	_, found := f.Opens(public)
	require.False(t, found)
	_, found = f.Opens(Change{Environment: data, Fill: &Fill{Data: data, Source: source, Unfinished: true}})
	require.True(t, found)
}

func TestDataBecomesAnEnvironmentsOwn(t *testing.T) {
	f := private().With(Change{Environment: data, Settings: &model.Settings{Listen: ":5433", CopyOf: source}})
	delete(f.Settings, source)
	require.NotEmpty(t, f.Leaks(), "a copy stays one")
	f.Settings[data] = model.Settings{Listen: ":5433"}
	require.Empty(t, f.Leaks(), "it has replaced its source")
	f.Settings[source] = model.Settings{}
	require.NotEmpty(t, f.Leaks())
	f.Settings[source] = model.Settings{CopyOf: data}
	require.Empty(t, f.Leaks(), "its own data has come back from its copy")
}
