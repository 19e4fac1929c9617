// This file tests how a recipe's files are written.

package recipe

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// write writes a recipe's files into dir, and returns their relative paths, grouped by State.
func write(t *testing.T, dir string, r Recipe) map[State][]string {
	outcomes, err := Write(dir, r)
	require.NoError(t, err)
	paths := map[State][]string{}
	for _, o := range outcomes {
		paths[o.State] = append(paths[o.State], strings.TrimPrefix(o.Path, dir+"/"))
	}
	return paths
}

func read(t *testing.T, dir, name string) []byte {
	content, err := os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return content
}

func TestRecipeSecretsAreIgnoredByGit(t *testing.T) {
	dir := t.TempDir()
	written := write(t, dir, plainPostgres())[Written]
	git := exec.Command("sh", "-c", "git init -q && git add . && git ls-files")
	git.Dir = dir
	out, err := git.Output()
	require.NoError(t, err)
	tracked := strings.Fields(string(out))
	require.Contains(t, tracked, "service.yaml")
	for _, name := range tracked {
		assert.NotContains(t, string(read(t, dir, name)), strings.TrimSpace(string(read(t, dir, "secrets/password"))))
	}
	for _, name := range append(written, "secrets") {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		assert.Equal(t, strings.HasPrefix(name, "secrets"), info.Mode()&0o077 == 0, name)
	}
}

func TestRepeatingARecipeOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	all := write(t, dir, plainPostgres())[Written]
	require.Equal(t, map[State][]string{Unchanged: all}, write(t, dir, plainPostgres()))

	edited, link := filepath.Join(dir, "service.yaml"), filepath.Join(dir, "install.sh")
	require.NoError(t, os.WriteFile(edited, []byte("ours"), 0o644))
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink("elsewhere", link))
	require.NoError(t, os.Remove(filepath.Join(dir, "environment.yaml")))
	again := write(t, dir, plainPostgres())
	assert.Equal(t, []string{"environment.yaml"}, again[Written])
	assert.Equal(t, []string{"install.sh", "service.yaml"}, again[Kept])
	assert.Equal(t, "ours", string(read(t, dir, "service.yaml")))
}

func TestRecipeRefusesAnOutputFolderThatIsAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "postgres")
	require.NoError(t, os.WriteFile(file, nil, 0o644))
	for _, r := range []Recipe{plainPostgres(), CopyDatabase{}} {
		_, err := Write(file, r)
		assert.ErrorIs(t, err, errFolder)
	}
}
