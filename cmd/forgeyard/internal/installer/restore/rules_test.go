// This file tests what a restore says about the access rules of sites.

package restore

import (
	"testing"

	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRestoreReportsTheAccessRuleOfEachWebsite(t *testing.T) {
	site, private := service.Settings{Domains: []string{"example.org"}}, service.Settings{Listen: ":8080", Access: &service.Access{PasswordSecret: "PASSWORD"}}
	notes := ruleNotes([]service.Environment{
		{Name: "db/production", Settings: service.Settings{Listen: "private:5432"}},
		{Name: "shop/production", Settings: site, Maintenance: &service.Maintenance{}, KeptRules: []service.KeptRule{{Host: "web1", Rule: service.MaintenanceRule}}},
		{Name: "shop/staging", Settings: site, KeptRules: []service.KeptRule{{Host: "web2", Rule: service.AccessRule, On: true}}},
		{Name: "wiki/production", Settings: private, Maintenance: &service.Maintenance{}},
	}, nil)
	want := []string{
		"shop/production: web1 serves visitors", "shop/staging: web2 keeps an access rule", "forgeyard env maintenance off wiki/production",
		"everybody visit shop/production, shop/staging,", "password for wiki/production;",
	}
	require.Len(t, notes, len(want))
	for i := range want {
		require.Contains(t, notes[i], want[i])
	}
}
