// This file tests that a machine recognizes its own ssh server.

package installer

import (
	"crypto/ed25519"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
)

func TestSSHHostKeyDistinguishesTheServerFromTheLocalMachine(t *testing.T) {
	_, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	signer, err := ssh.NewSignerFromKey(private)
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(signer)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _, _, _ = ssh.NewServerConn(conn, config)
			conn.Close()
		}
	}()
	address, laptop, server := netip.MustParseAddrPort(listener.Addr().String()), t.TempDir(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(server, "ssh_host_ed25519_key.pub"), ssh.MarshalAuthorizedKey(signer.PublicKey()), 0o644))

	require.True(t, hasOtherHostKey(t.Context(), address, laptop))
	require.False(t, hasOtherHostKey(t.Context(), address, server))
	require.NoError(t, listener.Close())
	require.False(t, hasOtherHostKey(t.Context(), address, laptop), "many routers do not lead a machine back to itself")
}
