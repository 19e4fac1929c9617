// This file checks that the module can be installed: go install and go get need a valid module zip and a go.mod without
// exclude or replace.

package testkit

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/mod/modfile"
	"golang.org/x/mod/zip"
)

func TestModuleMeetsTheRequirementsOfGoInstall(t *testing.T) {
	files, err := zip.CheckDir("..")
	require.NoError(t, err)
	require.Contains(t, files.Valid, "../cmd/forgeyard/main.go")

	text, err := os.ReadFile("../go.mod")
	require.NoError(t, err)
	mod, err := modfile.Parse("go.mod", text, nil)
	require.NoError(t, err)
	require.Empty(t, mod.Exclude)
	require.Empty(t, mod.Replace)
}
