// This file tests what forgeyard recipe prints.

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func TestRecipePrintsItsFilesAndTheNextCommands(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "our files")
	args := []string{"recipe", "redis", "redis/live", "--dir", dir, "--backups", "none"}
	s := invoke(t, nil, nil, args...)
	require.Equal(t, shell.ExitUsage, s.code)
	require.NoDirExists(t, dir)

	args = append(args, "--app", "shop/live")
	s = invoke(t, nil, nil, args...)
	require.Zero(t, s.code, s.err.String())
	require.Contains(t, s.out.String(), "written    "+dir+"/service.yaml\n")
	require.Contains(t, s.out.String(), "\n  '"+dir+"'/install.sh\n")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "service.yaml"), nil, 0o644))
	s = invoke(t, nil, nil, args...)
	require.Contains(t, s.out.String(), "kept       "+dir+"/service.yaml (it differs from the recipe)\n")
	require.Contains(t, s.out.String(), "unchanged  "+dir+"/install.sh\n")
}

func TestRecipeUpdateFindsItsFolderAndKeepsItsFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	s := invoke(t, nil, nil, "recipe", "postgres", "blog-db/live", "--update")
	require.Equal(t, shell.ExitUsage, s.code)
	s = invoke(t, nil, nil, "recipe", "postgres", "blog-db/live", "--app", "blog/live", "--port", "5442", "--label", "data", "--dir", "our db",
		"--backups", "s3:https://s3.example.org/blog/db")
	require.Zero(t, s.code, s.err.String())
	require.NoError(t, os.WriteFile("our db/service.yaml", []byte("image: ours\n"), 0o644))

	s = invoke(t, nil, nil, "recipe", "postgres", "blog-db/live", "--update")
	require.Zero(t, s.code, s.err.String())
	for _, line := range []string{"unchanged  our db/environment.yaml", "unchanged  our db/install.sh", "-image: ours", "  'our db'/install.sh"} {
		require.Contains(t, s.out.String(), "\n"+line+"\n")
	}
}

func TestPostgresRecipeNeedsARepositoryOrNone(t *testing.T) {
	t.Chdir(t.TempDir())
	args := []string{"recipe", "postgres", "db/live", "--app", "shop/live"}
	for _, more := range [][]string{nil, {"--backups", ""}, {"--backups", "none", "--external"}} {
		s := invoke(t, nil, nil, append(args, more...)...)
		require.Equal(t, shell.ExitUsage, s.code)
		require.Contains(t, s.err.String(), "--backups")
		require.NoDirExists(t, "postgres")
	}
	for _, more := range [][]string{{"--backups", "none"}, {"--update"}} {
		s := invoke(t, nil, nil, append(args, more...)...)
		require.Zero(t, s.code, s.err.String())
	}
	settings, err := os.ReadFile("postgres/environment.yaml")
	require.NoError(t, err)
	require.Contains(t, string(settings), "\n# backup:")
}

func TestAppRecipeWithAVolumeNeedsARepositoryOrNone(t *testing.T) {
	t.Chdir(t.TempDir())
	args := []string{"recipe", "app", "shop/live", "--domain", "shop.example.org", "--volume", "uploads=/uploads"}
	require.Contains(t, invoke(t, nil, nil, args...).err.String(), "--backups: name a repository")
	require.NoFileExists(t, "live.yaml")
	require.Zero(t, invoke(t, nil, nil, append(args, "--backups", "none")...).code)
}
