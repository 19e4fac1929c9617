// The advice at the end of a restore, and when the installer does without ssh.

package installer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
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

func TestNameThatSSHRedirectsIsNotThisMachine(t *testing.T) {
	for settings, want := range map[string]bool{
		"user root\nhostname localhost\nport 22\n":     true,
		"hostname localhost\nport 2222\n":              false,
		"hostname vm\nport 22\n":                       false,
		"hostname localhost\nport 22\nproxyjump far\n": false,
		"": false,
	} {
		require.Equal(t, want, connectsDirectly(settings, "localhost"), settings)
	}
	require.True(t, setup.IsThisMachine(t.Context(), "127.0.1.1"))
	require.False(t, setup.IsThisMachine(t.Context(), "203.0.113.77"))
}
