// This file tests which unused secrets the CLI suggests passing to the application.

package secretcmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHintNeverSuggestsPassingBackupOrSitePasswordsToTheService(t *testing.T) {
	staging := service.Settings{Name: "shop/staging", Uses: map[string]string{"db": "db/staging"}}
	for name, passes := range map[string]bool{
		"API_KEY": true, "DB_PASSWORD": true, "SITE_URL": true, "STAGING_DB_PASSWORD": true,
		"SITE_PASSWORD": false, "SITE_PW": false, "SHOP_SITE_PASSWORD": false, "BASIC_AUTH_PASS": false, "staging_password": false,
		"PORT": false, "FORGEYARD_TOKEN": false, "DB_HOST": false,
		"RESTIC_PASSWORD": false, "BACKUP_AWS_ACCESS_KEY_ID": false, "AWS_SECRET_ACCESS_KEY": false,
	} {
		notes := strings.Join(notesOnUnused(staging, []model.Secret{{Name: name}}), "\n")
		require.Equal(t, passes, strings.Contains(notes, "--stored-secret "+name), "%s: %s", name, notes)
	}
	require.Empty(t, notesOnUnused(staging, []model.Secret{{Name: "DOOR", UsedBy: []string{model.UsedByAccess}}}))
	require.Empty(t, notesOnUnused(service.Settings{}, []model.Secret{{Name: "NPM_TOKEN"}}))
}
