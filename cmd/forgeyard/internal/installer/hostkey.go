// This file compares ssh host keys to tell whether a command is running on the target server itself or on the operator's
// laptop. IP addresses cannot tell, because both may be behind NAT. And ssh is the only service that a new server offers.

package installer

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"
)

// hasOtherHostKey reports whether the SSH server at an address has a different host key from this machine. This machine's keys are read from dir.
func hasOtherHostKey(ctx context.Context, address netip.AddrPort, dir string) bool {
	key := hostKeyAt(ctx, address)
	files, _ := filepath.Glob(filepath.Join(dir, "*.pub")) // The error is ignored, because Glob fails only for a malformed pattern.
	return key != nil && !slices.ContainsFunc(files, func(file string) bool {
		text, _ := os.ReadFile(file) // The error is ignored, so an unreadable file counts as having no key.
		own, _, _, _, err := ssh.ParseAuthorizedKey(text)
		return err == nil && bytes.Equal(own.Marshal(), key.Marshal())
	})
}

// hostKeyAt returns the host key of the ssh server at an address, or nil if none answers. It does not log in.
func hostKeyAt(ctx context.Context, address netip.AddrPort) (key ssh.PublicKey) {
	const patience = 3 * time.Second
	conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return nil
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(patience)) // The error is ignored, because SetDeadline fails only on a closed connection.
	presented := make(chan ssh.PublicKey, 1)
	// The error is expected, because the callback aborts the handshake once it has the host key.
	_, _, _, _ = ssh.NewClientConn(conn, address.String(), &ssh.ClientConfig{
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			presented <- key
			return errors.New("only the host key is needed")
		},
	})
	select {
	case key = <-presented:
	default:
	}
	if certificate, ok := key.(*ssh.Certificate); ok {
		return certificate.Key
	}
	return key
}
