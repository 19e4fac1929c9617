// This file tests the login to a server, and that its socket cannot lead out of its volume.

package workspace

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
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

// shopImage is a machine on which the image of one environment sets a user.
type shopImage struct {
	Machine
	of folder.Folder
}

func (m shopImage) ImageVariables(i process.Image) map[string]string {
	if i.Folder != m.of {
		return nil
	}
	return map[string]string{"POSTGRES_USER": "shop"}
}

type noSecrets struct{ process.Secrets }

func (noSecrets) Values(model.Revision) (map[string]string, error) { return nil, nil }

func TestLoginIsThatOfTheImageUnlessTheEnvironmentSetsOne(t *testing.T) {
	live := folder.Folder("/environments/db/production")
	for _, f := range []folder.Folder{live, live.Scratch()} {
		w := Workspace{Folder: f, Machine: shopImage{of: live}, Secrets: noSecrets{}}
		for want, env := range map[string]map[string]string{"shop": nil, "other": {"POSTGRES_USER": "other"}} {
			server, err := w.Server(model.Revision{Service: model.Service{Image: "postgres"}, Env: env})
			require.NoError(t, err)
			require.Equal(t, []string{want, want}, []string{server.Config.User, server.Config.Database})
		}
	}
}
