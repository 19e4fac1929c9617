// This file tests the advice for each package manager.

package ospackage

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInstallAdviceUsesThePackageManagerInPath(t *testing.T) {
	for program, want := range map[string]string{
		"apt-get": "sudo apt-get update && sudo apt-get install postgresql",
		"dnf":     "sudo dnf install postgresql-server",
		"zypper":  "sudo zypper install postgresql-server",
		"pacman":  "install postgresql with this system's package manager",
	} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, program), nil, 0o755))
		t.Setenv("PATH", dir)
		require.Equal(t, want, Local().Install(PostgreSQL))
	}
}
