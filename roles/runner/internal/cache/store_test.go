// These tests cover copying a cache directory.

package cache

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCacheDirectoryIsNotRemovedWhileItIsRead(t *testing.T) {
	s, trash := NewStore(t.TempDir(), 100, 0), t.TempDir()
	put := func(key string) bool {
		kept, err := s.Put(Item{Key: key}, 60, Memory{}, t.TempDir(), trash)
		require.NoError(t, err)
		return kept
	}
	first, second := strings.Repeat("1", 32), strings.Repeat("2", 32)
	require.True(t, put(first))
	_, found, err := s.Read(first, 0, func(dir string) error {
		_, taken := s.Take(first, 0, filepath.Join(trash, "taken"))
		require.False(t, taken)
		require.False(t, put(second), "the bound holds, at the cost of the newer one")
		require.DirExists(t, dir)
		return nil
	})
	require.NoError(t, err)
	require.True(t, found)
	got, taken := s.Take(first, 0, filepath.Join(trash, "taken"))
	require.True(t, taken)
	require.EqualValues(t, 60, got.Bytes)
}

func TestCacheCopyIsIdenticalAndIndependent(t *testing.T) {
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	file, old := filepath.Join(from, "tool"), time.Unix(1_700_000_000, 0)
	require.NoError(t, os.WriteFile(file, []byte("x"), 0o755))
	require.NoError(t, os.Chtimes(file, old, old))
	require.NoError(t, os.Link(file, filepath.Join(from, "twin")))
	require.NoError(t, os.Symlink("/etc", filepath.Join(from, "link")))
	require.NoError(t, syscall.Mkfifo(filepath.Join(from, "pipe"), 0o600))
	require.NoError(t, Copy(t.Context(), from, to))

	stat := func(parts ...string) os.FileInfo {
		info, err := os.Lstat(filepath.Join(parts...))
		require.NoError(t, err)
		return info
	}
	tool := stat(to, "tool")
	require.Equal(t, stat(file).Mode(), tool.Mode())
	require.True(t, old.Equal(tool.ModTime()))
	require.True(t, os.SameFile(tool, stat(to, "twin")))
	require.False(t, os.SameFile(tool, stat(file)))
	require.Equal(t, os.ModeSymlink, stat(to, "link").Mode().Type())
	require.NoFileExists(t, filepath.Join(to, "pipe"))
}
