// This file tests the modification times, permissions and sizes of packed trees.

package artifact

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact/internal/tarball"
)

// copyTree packs and unpacks a tree, and returns a function that describes its entries.
func copyTree(t *testing.T, root string, o PackOptions) func(string) fs.FileInfo {
	var b bytes.Buffer
	_, err := PackTree(t.Context(), root, o, &b)
	require.NoError(t, err)
	dest := t.TempDir()
	_, err = UnpackZstd(t.Context(), &b, dest, Limits{})
	require.NoError(t, err)
	return func(name string) fs.FileInfo {
		info, err := os.Stat(filepath.Join(dest, name))
		require.NoError(t, err)
		return info
	}
}

func TestPackTreePreservesTimesAndModes(t *testing.T) {
	root := t.TempDir()
	files := map[string]string{"a.c": "", "caf\xe9/key": "", "future": "", "z.y": ""}
	for i := range 200 {
		files[fmt.Sprint("m", i)] = ""
	}
	tree(t, root, files)
	old := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, at := range map[string]time.Time{"z.y": old, "a.c": old.Add(time.Millisecond), "future": time.Now().Add(time.Hour)} {
		require.NoError(t, os.Chtimes(filepath.Join(root, name), at, at))
	}
	stat := copyTree(t, root, PackOptions{Times: true, Modes: true})
	require.Equal(t, old, stat("z.y").ModTime().UTC())
	require.Equal(t, old.Add(time.Millisecond), stat("a.c").ModTime().UTC())
	require.False(t, stat("future").ModTime().After(time.Now()))
	require.Equal(t, fs.FileMode(0o600), stat("caf\xe9/key").Mode())

	stat = copyTree(t, root, PackOptions{})
	require.Equal(t, stat("a.c").ModTime(), stat("z.y").ModTime(), "without times, no file is newer than another")
}

func TestMemoryUseDoesNotGrowWithTheSizeOfAPackedFile(t *testing.T) {
	const limit = 200 << 20
	allocated := func(size int64) (uint64, error) {
		root := t.TempDir()
		tree(t, root, map[string]string{"f": ""})
		require.NoError(t, os.Truncate(filepath.Join(root, "f"), size))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r, w := io.Pipe()
		defer r.Close()
		go func() {
			_, err := tarball.Pack(t.Context(), root, nil, Limits{File: limit}, w)
			w.CloseWithError(err)
		}()
		_, err := tarball.Inspect(t.Context(), r, Limits{File: limit})
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc, err
	}
	tenth, err := allocated(limit / 10)
	require.NoError(t, err)
	whole, err := allocated(limit)
	require.NoError(t, err)
	require.Less(t, whole, tenth+limit/10)
	_, err = allocated(limit + 1)
	require.ErrorContains(t, err, fmt.Sprint("the limit is ", limit))
}
