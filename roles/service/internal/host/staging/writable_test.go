// This file tests symlinks in the folders that a service writes to.

package staging

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// newTree creates a revision's folder and a second folder outside it, and returns both. The revision contains
// app/sub/file, a symlink "tmp" that points to "app", and a symlink "out" that points to the outside folder.
func newTree(t *testing.T) (tree, outside string) {
	tree, outside = folder.Folder(t.TempDir()).Revision("id"), t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(tree, "app/sub"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(tree, "app/sub/file"), []byte("of the release"), 0o644))
	require.NoError(t, os.Symlink("app", filepath.Join(tree, "tmp")))
	require.NoError(t, os.Symlink(outside, filepath.Join(tree, "out")))
	return tree, outside
}

func TestNewRevisionCannotMakeASymlinkedFolderWritable(t *testing.T) {
	for dir, refused := range map[string]bool{"app": false, "new/cache": false, "tmp": true, "tmp/sub": true, "tmp/new": true, "out": true, "out/new": true} {
		tree, outside := newTree(t)
		job := Job{Revision: model.Revision{Service: model.Service{Writable: []string{dir}}}}
		if err := job.makeWritable(tree); refused {
			require.ErrorContains(t, err, "symbolic link", dir)
		} else {
			require.NoError(t, err)
			require.DirExists(t, filepath.Join(tree, dir))
		}
		job.WasLive = true
		require.NoError(t, job.makeWritable(tree), dir)
		require.NoDirExists(t, filepath.Join(tree, "app/new"))
		require.NoDirExists(t, filepath.Join(outside, "new"))
	}
}

func TestRepairingReleaseFilesFollowsNoSymlinkOutOfTheirFolder(t *testing.T) {
	tree, outside := newTree(t)
	job, file := Job{Scratch: t.TempDir()}, model.File{Name: "out/passwd"}
	require.NoError(t, os.WriteFile(job.downloaded(file), nil, 0o600))
	require.Error(t, job.place(tree, []model.File{file}))
	root, err := os.OpenRoot(tree)
	require.NoError(t, err)
	defer root.Close()
	require.Error(t, moveInto(root, job.downloaded(file), file.Name), "the link may appear after the folder was checked")
	require.NoFileExists(t, filepath.Join(outside, "passwd"))

	require.NoError(t, os.WriteFile(filepath.Join(outside, "passwd"), nil, 0o600))
	_, err = hashFile(tree, file.Name)
	require.Error(t, err)
}

func TestNonContainerServiceGetsItsVolumeAsASymlink(t *testing.T) {
	tree, _ := newTree(t)
	job := Job{Revision: model.Revision{Service: model.Service{Volumes: map[string]string{"uploads": "app/sub/"}}}}
	require.NoError(t, job.linkVolumes(tree))
	require.FileExists(t, filepath.Join(tree, folder.VolumeSeed("uploads"), "file"))
	volume := folder.Folder(filepath.Join(tree, "../..")).Volumes("uploads")
	require.NoError(t, os.MkdirAll(volume, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(tree, "app/sub/new"), nil, 0o600))
	require.NoError(t, os.RemoveAll(tree))
	require.FileExists(t, filepath.Join(volume, "new"))

	tree, _ = newTree(t)
	job.Revision.Service.Volumes["uploads"] = "out/new"
	require.ErrorIs(t, job.linkVolumes(tree), folder.ErrLink)
}
