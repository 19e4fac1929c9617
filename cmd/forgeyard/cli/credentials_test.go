// This file tests the error for an unreadable credentials file.

package cli

import (
	"fmt"
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// A permission error must not suggest creating another file, which would be just as unreadable.
func TestPermissionErrorAdvisesMakingTheFileReadable(t *testing.T) {
	_, missing := os.Open(t.TempDir() + "/ca.crt")
	require.Error(t, missing)
	require.Equal(t, "make one", shell.Readable(missing, "make one"))
	forbidden := fmt.Errorf("load: %w", &fs.PathError{Op: "open", Path: "ca.crt", Err: fs.ErrPermission})
	require.Contains(t, shell.Readable(forbidden, "make one"), "let this user read the file")
}
