// This file adopts the folder that has installed a fleet's Patroni.

package installer_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/grow"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// disown moves the secrets of the fleet's Patroni into a copy of the fixture, so that only that folder describes it.
func (g *growing) disown() (dir string) {
	p, _ := setup.Fleet{Dir: g.dir}.Patroni()
	s, err := p.Secrets()
	require.NoError(g.t, err)
	dir = g.t.TempDir()
	require.NoError(g.t, os.CopyFS(dir, os.DirFS("../recipe/testdata/0.11.0/patroni")))
	require.NoError(g.t, os.Mkdir(filepath.Join(dir, "secrets"), 0o700))
	const passwords = "SUPERUSER_PASSWORD=%s\nREPLICATION_PASSWORD=%s\nAPI_PASSWORD=%s\nAPPLICATION_PASSWORD=sesame\n"
	for name, text := range map[string]string{
		"passwords.env": fmt.Sprintf(passwords, s.Superuser, s.Replication, s.API),
		"authority.pem": s.Authority, "server.pem": s.Server,
	} {
		require.NoError(g.t, os.WriteFile(filepath.Join(dir, "secrets", name), []byte(text), 0o600))
	}
	rename := strings.NewReplacer(`scope: "`+p.Name, `scope: "shop`, "/postgresql/"+p.Name, "/postgresql/shop")
	for _, n := range g.nodes {
		n.files["config.yml"] = []byte(rename.Replace(string(n.files["config.yml"])))
	}
	require.NoError(g.t, os.Remove(p.File()))
	require.NoError(g.t, os.Remove(filepath.Join(g.dir, "postgres", "patroni-secrets.json")))
	return dir
}

func TestFolderThatInstalledPatroniIsAdoptedWithItsEdits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		folder, err := recipe.ReadPatroniFolder(g.disown())
		require.NoError(t, err)
		for _, n := range g.nodes {
			n.files["config.yml"] = append(n.files["config.yml"], "log: {level: WARNING}\n"...)
		}
		adoption := grow.Adoption{Name: folder.Name, Addresses: folder.Addresses, Secrets: folder.Secrets}

		authority := g.nodes["c"].files["ca.crt"]
		g.nodes["c"].files["ca.crt"] = []byte("of another cluster")
		require.ErrorContains(t, g.command().Adopt(t.Context(), adoption), "c has no Patroni from this folder")
		require.NoFileExists(t, filepath.Join(g.dir, "postgres", "patroni-secrets.json"))
		g.nodes["c"].files["ca.crt"] = authority

		for range 2 {
			require.NoError(t, g.command().Adopt(t.Context(), adoption))
			p, _ := setup.Fleet{Dir: g.dir}.Patroni()
			secrets, err := p.Secrets()
			require.NoError(t, err)
			require.Equal(t, folder.Secrets, secrets)
			require.Equal(t, []string{"a", "b", "c"}, p.Hosts())
			require.Contains(t, string(g.nodes["c"].files["config.yml"]), "WARNING")
		}
	})
}
