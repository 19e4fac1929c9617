// This test runs a series of jobs with two caches, and checks which files keep their modification times.

package cache

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyUnchangedSourceFilesKeepTheirModificationTimes(t *testing.T) {
	store := NewStore(filepath.Join(t.TempDir(), "cache"), 1<<30, 0)
	var lastProduct time.Time
	// job simulates a job, and returns the files that are newer than the previous job's build output. A file is written
	// NAME=CONTENT, and a symlink NAME>TARGET.
	job := func(caches, files, edits string) (newer string) {
		root := t.TempDir()
		dir := filepath.Join(root, "job")
		require.NoError(t, os.Mkdir(dir, 0o700))
		for file := range strings.FieldsSeq(files) {
			if name, target, isLink := strings.Cut(file, ">"); isLink {
				require.NoError(t, os.Symlink(target, filepath.Join(dir, name)))
				continue
			}
			require.NoError(t, os.WriteFile(filepath.Join(dir, file[:1]), []byte(file), 0o600))
			require.NoError(t, os.Chtimes(filepath.Join(dir, file[:1]), time.Time{}, time.Unix(1, 0)))
		}
		in, err := ReadInputs(t.Context(), dir)
		require.NoError(t, err)
		var restored []Memory
		for _, c := range strings.Fields(caches) {
			if taken, found := store.Take(strings.Repeat(c, 32), 0, filepath.Join(root, c)); found {
				restored = append(restored, taken.Memory)
			}
		}
		require.NoError(t, in.SetTimes(t.Context(), restored))
		for _, f := range in.files {
			if info, _ := os.Lstat(f.path); !f.isLink() && info.ModTime().After(lastProduct) {
				newer += info.Name()
			}
		}
		for name := range strings.FieldsSeq(edits + " product") {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("written by the job"), 0o600))
		}
		product, err := os.Stat(filepath.Join(dir, "product"))
		require.NoError(t, err)
		lastProduct = product.ModTime()
		for _, c := range strings.Fields(caches) {
			require.NoError(t, os.MkdirAll(filepath.Join(root, c), 0o700))
			_, err := store.Put(Item{Key: strings.Repeat(c, 32)}, 0, in.Unchanged(), filepath.Join(root, c), root)
			require.NoError(t, err)
		}
		return newer
	}
	require.Equal(t, "ab", job("x", "a=1 b=1", ""))
	require.Equal(t, "", job("x y", "a=1 b=1", ""), "an empty cache has built nothing")
	require.Equal(t, "b", job("x", "a=1 b=2", ""))
	require.Equal(t, "b", job("x y", "a=1 b=2", "a"), "y has seen another b")
	require.Equal(t, "a", job("x", "a=1 b=2", ""), "the last job had changed a")
	require.Equal(t, "b", job("x", "a=1 b=1", ""), "a revert is a change")
	require.Equal(t, "ab", job("x", "a=1 b=1 l>a", ""))
	require.Equal(t, "", job("x", "a=1 b=1 l>a", ""))
	require.Equal(t, "ab", job("x", "a=1 b=1 l>b", ""), "the link stands for another file")

	memories, err := filepath.Glob(filepath.Join(store.dir, "x*"+memorySuffix))
	require.NoError(t, err)
	require.Len(t, memories, 1)
	require.NoError(t, os.Truncate(memories[0], recordSize-1))
	require.Equal(t, "ab", job("x", "a=1 b=1", ""), "a damaged memory knows nothing")
}
