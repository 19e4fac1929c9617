// This file tests rebuilding a source tree from a base archive and an archive of changes. It also
// checks that an archive of changes is never mistaken for a complete source tree.

package sourcebase

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// archive returns an archive of empty files with the given names. It begins with the header h, unless that is nil.
func archive(t testing.TB, h *Header, names ...string) []byte {
	var stored bytes.Buffer
	z, err := Compress(&stored)
	require.NoError(t, err)
	w := tar.NewWriter(z)
	if h != nil {
		require.NoError(t, h.Write(w))
	}
	for _, name := range names {
		require.NoError(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, ModTime: time.Unix(1000, 0)}))
	}
	require.NoError(t, w.Close())
	require.NoError(t, z.Close())
	return stored.Bytes()
}

func TestAssembleAppliesChangesToACachedSourceTree(t *testing.T) {
	base := archive(t, nil, "stays", "gone/\xff", "becomes")
	h := Header{Base: model.DigestOf(base), Time: time.Unix(2000, 0), Removed: []string{"becomes", "gone/\xff"}}
	stored := archive(t, &h, "becomes/folder")
	changes, err := Open(bytes.NewReader(stored))
	require.NoError(t, err)
	defer changes.Close()
	require.Equal(t, h, changes.Header)
	dest := t.TempDir()
	require.NoError(t, Pipe(func(w io.Writer) error { return changes.Assemble(bytes.NewReader(base), w) }, func(r io.Reader) error {
		_, err := artifact.Unpack(t.Context(), r, dest, artifact.Limits{})
		return err
	}))
	require.NoDirExists(t, filepath.Join(dest, "gone"))
	for _, name := range []string{"stays", "becomes/folder"} {
		info, err := os.Stat(filepath.Join(dest, name))
		require.NoError(t, err)
		require.Equal(t, h.Time, info.ModTime())
	}

	_, err = artifact.InspectZstd(t.Context(), bytes.NewReader(stored), artifact.Limits{})
	require.ErrorIs(t, err, artifact.ErrSpecial)
	for _, other := range [][]byte{base, nil, stored[:10], []byte("no archive")} {
		_, err = Open(bytes.NewReader(other))
		require.ErrorIs(t, err, ErrWhole)
	}
}
