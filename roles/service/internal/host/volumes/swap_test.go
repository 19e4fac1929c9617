// This file tests swapping restored volumes into place. A swap that a crash has interrupted must be
// undone. Backups and folders that cannot be swapped in must be refused.

package volumes

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

func write(t *testing.T, path, text string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func contents(f folder.Folder) string {
	rows, _ := os.ReadFile(f.Volumes("db", "rows"))
	note, _ := os.ReadFile(filepath.Join(f.Data(), "note"))
	return string(rows) + " " + string(note)
}

func TestUndoRestoresTheOldVolumesAfterACrashAtAnyRename(t *testing.T) {
	const id = "ROLLOUT"
	move := func(from, to, part string) error {
		return os.Rename(filepath.Join(from, part), filepath.Join(to, part))
	}
	steps := []func(f folder.Folder) error{
		func(f folder.Folder) error { return journal{Rollout: id}.write(f) },
		func(f folder.Folder) error { return os.MkdirAll(f.SetAside(id), 0o700) },
		func(f folder.Folder) error { return move(string(f), f.SetAside(id), "volumes") },
		func(f folder.Folder) error { return move(string(f), f.SetAside(id), "data") },
		func(f folder.Folder) error { return journal{Rollout: id, Aside: true}.write(f) },
		func(f folder.Folder) error { return move(f.Restoring(id), string(f), "volumes") },
		func(f folder.Folder) error { return move(f.Restoring(id), string(f), "data") },
	}
	for done := range len(steps) + 1 {
		f := folder.Folder(t.TempDir())
		for dir, text := range map[string]string{string(f): "old", f.Restoring(id): "new"} {
			write(t, filepath.Join(dir, "volumes/db/rows"), text)
			write(t, filepath.Join(dir, "data/note"), text)
		}
		for _, step := range steps[:done] {
			require.NoError(t, step(f))
		}
		require.NoError(t, Undo(f))
		require.Equal(t, "old old", contents(f), "after %d steps", done)
		require.NoFileExists(t, f.Swap())
		require.Empty(t, SetAside(f, false))
	}
}

func TestRestoreMovesAllOldVolumesAndDataAside(t *testing.T) {
	f := folder.Folder(t.TempDir())
	write(t, f.Volumes("db", "rows"), "old")
	write(t, filepath.Join(f.Data(), "note"), "old")
	write(t, f.Restoring("A", "volumes/dumps/dump"), "new")
	require.NoError(t, Swap(f, "A"))
	require.NoError(t, Keep(f, "A"))
	require.NoError(t, Undo(f), "nothing is pending")
	require.Equal(t, []string{"dumps"}, Names(f))
	require.NoDirExists(t, f.Data())
	require.Equal(t, "old old", contents(folder.Folder(f.SetAside("A"))))
	require.EqualValues(t, 6, Size(f.SetAside("A")))
}

func TestVolumeFolderCannotBeASymlink(t *testing.T) {
	for _, path := range []string{"data", "volumes", "volumes/db"} {
		dir := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, path)), 0o700))
		require.NoError(t, os.Symlink(t.TempDir(), filepath.Join(dir, path)))
		_, err := CheckFetched(dir)
		require.ErrorContains(t, err, "is not a folder")
		require.ErrorContains(t, CheckSwap(folder.Folder(dir)), "is a symbolic link")
	}
}

func TestOldServersVolumesAreSetAsideOnce(t *testing.T) {
	f := folder.Folder(t.TempDir())
	require.NoError(t, Retire(f, "server"))
	require.Empty(t, SetAside(f, false))

	write(t, f.Volumes("db", "rows"), "old")
	require.NoError(t, Retire(f, "server"))
	write(t, f.Volumes("db", "rows"), "later")
	require.NoError(t, Retire(f, "server"))
	require.Equal(t, "later ", contents(f))
	require.Equal(t, "old ", contents(folder.Folder(f.SetAside("server"))))
}
