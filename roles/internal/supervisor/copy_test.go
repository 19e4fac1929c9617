// This file tests copying a folder of an image.

package supervisor

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopyOverwritesAnEarlierPartialCopy(t *testing.T) {
	from := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(from, "private"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(from, "private/tool"), []byte("whole"), 0o700))
	require.NoError(t, os.Chmod(filepath.Join(from, "private/tool"), 0o700|fs.ModeSetuid))
	require.NoError(t, os.Symlink("private/tool", filepath.Join(from, "link")))
	require.NoError(t, os.Symlink("nowhere", filepath.Join(from, "broken")))
	for public, want := range map[bool]map[string]string{
		false: {"broken": "Lrwxrwxrwx", "link": "Lrwxrwxrwx", "private": "drwx------", "private/tool": "-rwx------"},
		true:  {"link": "-rw-r--r--", "private": "drwxr-xr-x", "private/tool": "-rw-r--r--"},
	} {
		to := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(to, "link"), []byte("wh"), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(to, "of-another-image"), nil, 0o600))
		require.NoError(t, ContainedCopy{From: from, Public: public}.run(to))
		found := map[string]string{}
		require.NoError(t, fs.WalkDir(os.DirFS(to), ".", func(name string, entry fs.DirEntry, _ error) error {
			info, err := entry.Info()
			if name != "." && err == nil {
				found[name] = info.Mode().String()
			}
			return err
		}))
		require.Equal(t, want, found)
		text, err := os.ReadFile(filepath.Join(to, "link"))
		require.NoError(t, err)
		require.Equal(t, "whole", string(text))
	}
	require.ErrorContains(t, ContainedCopy{From: from + "/absent", Public: true}.run(t.TempDir()), "the image has no folder")
}

func TestFolderThatTheImageLacksIsWritableWithoutItsGroup(t *testing.T) {
	to := t.TempDir()
	require.NoError(t, ContainedCopy{From: to + "/absent", Group: os.Getgid()}.run(to))
	info, err := os.Stat(to)
	require.NoError(t, err)
	require.Equal(t, fs.ModeDir|fs.ModeSetgid|0o777, info.Mode())
}
