// The advice at the end of a restore, and when the installer does without ssh.

package installer

import (
	"testing"

	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestLostHomesAreListedWithDatabasesFirst(t *testing.T) {
	at := func(name, home, uses string) service.Environment {
		return service.Environment{
			Name: name, Data: &service.Data{Home: home}, Hosts: []service.HostStatus{{Name: "survivor", Present: true}},
			Settings: service.Settings{Backup: &service.Backup{}, Uses: map[string]string{"db": uses}},
		}
	}
	unprotected := at("cache", "empty", "")
	unprotected.Settings.Backup = nil
	var outcome Restored
	outcome.addHomes([]service.Environment{
		at("app", "empty", "db"), at("db", "old", "app"), at("fine", "survivor", ""), at("silent", "away", ""), unprotected, {Name: "stateless"},
	}, map[string]string{"empty": "empty", "old": "new"})
	require.Equal(t, []string{"forgeyard env restore db --to new", "forgeyard env restore app"}, outcome.Commands)
	require.Len(t, outcome.Notes, 2)
	require.Contains(t, outcome.Notes[0], "cache had no backup")
	require.Contains(t, outcome.Notes[1], "env restore silent --to HOST")
}
