// This file tests that a file is replaced completely or not at all, and no temporary file is left behind.

package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func requireOnly(t *testing.T, path, content string, mode fs.FileMode) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, entries, 1)
	info, err := entries[0].Info()
	require.NoError(t, err)
	require.Equal(t, mode, info.Mode())
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, content, string(got))
}

func TestFailedWriteKeepsTheOldFile(t *testing.T) {
	path, broken := filepath.Join(t.TempDir(), "file"), errors.New("the source broke off")
	require.NoError(t, Write(path, []byte("old"), 0o644))
	require.ErrorIs(t, WriteFrom(path, 0o600, func(w io.Writer) error {
		require.True(t, IsTemporary(filepath.Base(w.(*os.File).Name())))
		_, err := io.WriteString(w, "half")
		return errors.Join(err, broken)
	}), broken)
	requireOnly(t, path, "old", 0o644)
}

func TestWriteOwnedReplacesATemporaryFileLeftByACrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path+".new", []byte("a longer leftover"), 0o600))
	require.NoError(t, WriteOwned(path, []byte("new")))
	requireOnly(t, path, "new", 0o600)
}
