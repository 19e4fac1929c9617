// This file implements the administration socket: a unix socket that only its owner may open.

package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"
)

// ErrAdminInUse means that a running daemon already answers on the socket.
var ErrAdminInUse = errors.New("administration socket: another daemon is already listening on it")

// ListenAdmin listens on a unix socket with mode 0600. A socket that a dead
// process left behind is replaced; one that answers, and any other file, is an error.
func ListenAdmin(path string) (net.Listener, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("administration socket: %w", err)
	case info.Mode().Type() != fs.ModeSocket:
		return nil, fmt.Errorf("administration socket: %s exists and is not a socket", path)
	default:
		if conn, err := net.DialTimeout("unix", path, time.Second); err == nil {
			return nil, errors.Join(fmt.Errorf("%w on %s", ErrAdminInUse, path), conn.Close())
		}
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("administration socket: %w", err)
		}
	}
	return bindPrivately(path)
}

// bindPrivately binds the socket inside a private directory, and moves it into place afterwards. Otherwise anybody could connect between bind and chmod.
func bindPrivately(path string) (net.Listener, error) {
	dir, err := os.MkdirTemp(filepath.Dir(path), ".s") // The directory gets mode 0700. Its name is short, because socket paths have a length limit.
	if err != nil {
		return nil, fmt.Errorf("administration socket: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }() // The error is ignored, because the temporary directory is no longer needed.
	inner := filepath.Join(dir, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: inner, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("administration socket: %w", err)
	}
	l.SetUnlinkOnClose(false) // The listener would unlink the temporary path instead of the final one, so turn that off.
	if err := errors.Join(os.Chmod(inner, 0o600), os.Rename(inner, path)); err != nil {
		return nil, errors.Join(fmt.Errorf("administration socket: %w", err), l.Close())
	}
	return &adminListener{UnixListener: l, path: path}, nil
}

type adminListener struct {
	*net.UnixListener
	path string
}

// Close stops listening and removes the socket.
func (l *adminListener) Close() error {
	err := l.UnixListener.Close()
	if rm := os.Remove(l.path); rm != nil && !errors.Is(rm, fs.ErrNotExist) {
		err = errors.Join(err, rm)
	}
	return err
}
