// These tests cover the result of Claim, and its detection of tampering.

package prepared

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
)

// base returns a source archive with files, a symlink, an empty submodule and a submodule with files.
func base(t *testing.T) []byte {
	var packed bytes.Buffer
	z, err := sourcebase.Compress(&packed)
	require.NoError(t, err)
	w := tar.NewWriter(z)
	for _, name := range []string{"a/b/file", "a/other", "empty/", "lib/", "lib/file", "link"} {
		h := &tar.Header{Name: name, Mode: 0o644, Typeflag: tar.TypeReg, Size: 4}
		if strings.HasSuffix(name, "/") {
			h.Typeflag, h.Mode, h.Size = tar.TypeDir, 0o755, 0
		} else if name == "link" {
			h.Typeflag, h.Linkname, h.Size = tar.TypeSymlink, "a/other", 0
		}
		require.NoError(t, w.WriteHeader(h))
		_, err := w.Write([]byte("text")[:h.Size])
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	require.NoError(t, z.Close())
	return packed.Bytes()
}

func sealed(t *testing.T) (*Seal, string, sourcebase.Header) {
	packed, dir := base(t), filepath.Join(t.TempDir(), "tree")
	h := sourcebase.Header{Base: model.DigestOf(packed), Time: time.Unix(1e9, 0)}
	seal, err := Unpack(t.Context(), bytes.NewReader(packed), h.Base, dir, artifact.Limits{})
	require.NoError(t, err)
	return seal, dir, h
}

func TestReusingASourceTreeRemovesDeletedFiles(t *testing.T) {
	for removed, want := range map[string]string{
		"":                        "a a/b a/b/file a/other empty lib lib/file link",
		"a/b/file never/packed":   "a a/other empty lib lib/file link",
		"a/b/file a/other link":   "empty lib lib/file",
		"lib/file":                "a a/b a/b/file a/other empty lib link",
		"lib":                     "a a/b a/b/file a/other empty lib lib/file link",
		"empty lib lib/file link": "a a/b a/b/file a/other",
	} {
		seal, dir, h := sealed(t)
		h.Removed = strings.Fields(removed)
		require.NoError(t, os.Chtimes(filepath.Join(dir, "a"), h.Time, h.Time)) // Simulate an old tree.
		left, err := seal.Claim(t.Context(), dir, h)
		require.NoError(t, err)
		var names []string
		var size int64
		require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
			if info, _ := e.Info(); info.Mode().IsRegular() {
				require.Equal(t, h.Time, info.ModTime(), name)
				size += info.Size()
			} else {
				require.True(t, info.ModTime().After(h.Time), "%s has the present", name)
			}
			names = append(names, name)
			return err
		}))
		require.Equal(t, strings.Fields(want), names[1:], "without %q", removed)
		require.Equal(t, artifact.Contents{Entries: len(names) - 1, Bytes: size}, left)
	}
}

func TestTamperingWithAPreparedSourceTreeIsDetected(t *testing.T) {
	for name, change := range map[string]func(dir string) error{
		"content":       func(dir string) error { return os.WriteFile(dir+"/a/other", []byte("test"), 0) },
		"length":        func(dir string) error { return os.Truncate(dir+"/a/other", 5) },
		"mode":          func(dir string) error { return os.Chmod(dir+"/a/other", 0o755) },
		"folder's mode": func(dir string) error { return os.Chmod(dir+"/a", 0o777) },
		"name":          func(dir string) error { return os.Rename(dir+"/a/other", dir+"/a/others") },
		"missing":       func(dir string) error { return os.Remove(dir + "/empty") },
		"added":         func(dir string) error { return os.WriteFile(dir+"/empty/new", nil, 0o644) },
		"pipe":          func(dir string) error { return syscall.Mkfifo(dir+"/pipe", 0o644) },
		"second name":   func(dir string) error { return os.Link(dir+"/a/other", dir+".kept") },
		"target":        func(dir string) error { _ = os.Remove(dir + "/link"); return os.Symlink("lib/file", dir+"/link") },
		"linked folder": func(dir string) error { _ = os.Rename(dir+"/a", dir+".a"); return os.Symlink(dir+".a", dir+"/a") },
		"linked tree":   func(dir string) error { _ = os.Rename(dir, dir+".all"); return os.Symlink(dir+".all", dir) },
	} {
		seal, dir, h := sealed(t)
		require.NoError(t, change(dir), name)
		_, err := seal.Claim(t.Context(), dir, h)
		require.Error(t, err, name)
	}
}

func TestUnpackRefusesABaseArchiveWithTheWrongDigest(t *testing.T) {
	_, err := Unpack(t.Context(), bytes.NewReader(base(t)), model.Digest{1}, filepath.Join(t.TempDir(), "tree"), artifact.Limits{})
	require.ErrorContains(t, err, "expected digest")
}
