// This file reaches a service's PostgreSQL through the socket in its volumes.

package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// socketPattern matches the socket of PostgreSQL on any port, but not its lock file.
const socketPattern = ".s.PGSQL.*[0-9]"

var errNoSocket = errors.New("no volume has its socket")

// Server returns the PostgreSQL of a revision, with the login that the dump uses too.
func (w Workspace) Server(rev model.Revision) (pglog.Server, error) {
	config, err := pgx.ParseConfig("host=/socket sslmode=disable passfile=/nonexistent")
	if err != nil {
		return pglog.Server{}, err
	}
	values, _ := w.Secrets.Values(rev) // The socket normally needs no password, and a refusal names the cause.
	var ofImage map[string]string
	if image := process.ImageOf(w.Folder.Live(), rev); image != nil {
		ofImage = w.Machine.ImageVariables(*image)
	}
	variable := func(name string) string { return cmp.Or(values[name], rev.Env[name], ofImage[name]) }
	config.User, config.Password = cmp.Or(variable("POSTGRES_USER"), "postgres"), variable("POSTGRES_PASSWORD")
	config.Database = cmp.Or(variable("POSTGRES_DB"), config.User)
	config.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		for _, name := range rev.Service.VolumeNames() {
			if conn, err := dialIn(ctx, w.Folder, name); !errors.Is(err, errNoSocket) {
				return conn, err
			}
		}
		return nil, errNoSocket
	}
	return pglog.Server{Config: config}, nil
}

// dialIn connects to the socket at the top of a volume. It goes through a descriptor, because the path may be too long
// for a socket's address, and because the service could replace the socket by a link to one of the host.
func dialIn(ctx context.Context, f folder.Folder, volume string) (net.Conn, error) {
	names, _ := fs.Glob(os.DirFS(f.Volumes(volume)), socketPattern) // The pattern is valid.
	if len(names) == 0 {
		return nil, errNoSocket
	}
	socket, err := os.OpenFile(f.Volumes(volume, names[0]), pathOnly, 0)
	if err != nil {
		return nil, errNoSocket
	}
	defer socket.Close()
	if info, err := socket.Stat(); err != nil || info.Mode().Type() != fs.ModeSocket {
		return nil, errNoSocket
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", fmt.Sprint("/proc/self/fd/", socket.Fd()))
	if failure, ok := errors.AsType[*net.OpError](err); ok {
		return nil, failure.Err
	}
	return conn, err
}
