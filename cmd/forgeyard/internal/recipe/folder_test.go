// This file has the folder in which tests write a recipe's files.

package recipe

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// scriptFolder is a test folder with a recipe's files, and fake programs that replace the machine's real ones.
type scriptFolder struct {
	t   *testing.T
	dir string
}

func newScriptFolder(t *testing.T, r Recipe) scriptFolder {
	f := scriptFolder{t, t.TempDir()}
	write(t, f.dir, r)
	return f
}

func (f scriptFolder) put(name, content string) {
	require.NoError(f.t, os.WriteFile(filepath.Join(f.dir, name), []byte(content), 0o644))
}

// run runs bash code in the folder. Shell functions that the code defines are exported, so they can stub out programs that the recipe's scripts call.
func (f scriptFolder) run(code string) (string, error) {
	cmd := exec.Command("bash", "-ac", code)
	cmd.Dir = f.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}
