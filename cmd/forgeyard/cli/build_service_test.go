// This file tests that `build check` reads a service.yaml beside the build file.

package cli_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
)

func TestBuildCheckReadsTheServiceFile(t *testing.T) {
	for service, says := range map[string]string{
		"run: ./shop\nhealth: /up": "", "apiVersion: v1\nkind: Service": "", "run: ./shop\nhelth: /up": `(?s)service.yaml:2:1.*FY-SVC-002`,
	} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, ".forgeyard.yaml"), []byte("jobs: {test: {run: make}}"), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "service.yaml"), []byte(service), 0o600))
		var out bytes.Buffer
		code := cli.Run(t.Context(), cli.IO{Out: &out, Err: &out}, cli.Deps{}, []string{"build", "check", dir})
		require.Equal(t, says == "", code == cli.ExitOK, out.String())
		require.Regexp(t, says, out.String())
	}
}
