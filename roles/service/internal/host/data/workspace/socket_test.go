// This file tests that the socket of a server cannot lead out of its volume.

package workspace

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

func TestSocketIsReachedByAnyPathButNotThroughALink(t *testing.T) {
	short, err := os.MkdirTemp("", "socket")
	require.NoError(t, err)
	defer os.RemoveAll(short)
	listener, err := net.Listen("unix", filepath.Join(short, "server"))
	require.NoError(t, err)
	defer listener.Close()
	f := folder.Folder(filepath.Join(short, strings.Repeat("long", 40)))
	require.NoError(t, os.MkdirAll(f.Volumes("socket"), 0o700))
	socket := f.Volumes("socket", ".s.PGSQL.5432")

	require.NoError(t, os.Symlink(listener.Addr().String(), socket))
	_, err = dialIn(t.Context(), f, "socket")
	require.ErrorIs(t, err, errNoSocket)

	require.NoError(t, os.Rename(listener.Addr().String(), socket))
	conn, err := dialIn(t.Context(), f, "socket")
	require.NoError(t, err)
	require.NoError(t, conn.Close())
}
