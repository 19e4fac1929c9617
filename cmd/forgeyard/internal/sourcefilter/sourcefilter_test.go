// This file tests what --exclude and --gitignore leave out, with the real git.

package sourcefilter

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const files = `mkdir -p node_modules/m src/new build; printf '.env\nnode_modules\n*.log\nbuild\n' > .gitignore
touch .env node_modules/m/i.js src/a.js src/new/b.js src/new/b.log kept.log build/out;`

func TestFilterLeavesOutFilesThatGitIgnores(t *testing.T) {
	const repository = files + "git init -q; git add -f kept.log src/a.js;"
	for name, c := range map[string]struct {
		setup, below     string
		exclude          []string
		gitignore        bool
		want, warn, idle string
	}{
		"tracked files stay": {setup: repository, gitignore: true, want: ".gitignore kept.log src/a.js src/new/b.js"},
		"no repository":      {setup: files, gitignore: true, want: ".gitignore src/a.js src/new/b.js"},
		"subdirectory":       {setup: repository, below: "src", gitignore: true, want: "a.js new/b.js"},
		"ignored directory":  {setup: repository, below: "node_modules/m", gitignore: true, want: "i.js"},
		"nested repository":  {setup: repository + "cd src/new; git init -q; echo b.js > .gitignore", below: "src", gitignore: true, want: "a.js new/.gitignore new/b.log"},
		"warning": {
			setup: repository, exclude: []string{"*.log", "./build/", "/a.js", "src/**/b.js"},
			want: ".env .gitignore node_modules/m/i.js src/a.js", warn: ".env node_modules", idle: "/a.js",
		},
	} {
		t.Run(name, func(t *testing.T) {
			sh := exec.Command("sh", "-ec", c.setup)
			sh.Dir = t.TempDir()
			require.NoError(t, sh.Run())
			dir := filepath.Join(sh.Dir, c.below)
			f, err := New(t.Context(), dir, c.exclude, c.gitignore)
			require.NoError(t, err)
			var kept []string
			require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
				if err != nil || name == "." {
					return err
				}
				out, err := f.Excludes(t.Context(), name, d.IsDir())
				if d.IsDir() && (out || d.Name() == ".git") {
					return fs.SkipDir
				}
				if !out && !d.IsDir() {
					kept = append(kept, name)
				}
				return err
			}))
			require.Equal(t, c.want, strings.Join(kept, " "))
			require.Equal(t, c.warn, strings.Join(f.Uploaded, " "))
			require.Equal(t, c.idle, strings.Join(f.Unused, " "))
		})
	}
}
