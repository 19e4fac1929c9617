// This file tests which destinations a confined command may reach, and the detection of changed files.

package supervisor

import (
	"encoding/binary"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func sockaddr(text string) []byte {
	to := netip.MustParseAddrPort(text)
	family, flow := uint16(syscall.AF_INET), []byte{}
	if to.Addr().Is6() {
		family, flow = syscall.AF_INET6, make([]byte, 4)
	}
	raw := binary.BigEndian.AppendUint16(binary.NativeEndian.AppendUint16(nil, family), to.Port())
	return append(append(raw, flow...), to.Addr().AsSlice()...)
}

func TestConfinedCommandReachesOnlyLoopbackAndItsList(t *testing.T) {
	o := Outbound{Allowed: []netip.AddrPort{
		netip.MustParseAddrPort("10.0.0.2:5433"), netip.MustParseAddrPort("0.0.0.0:53"),
	}}
	for text, want := range map[string]bool{
		"10.0.0.2:5433": true, "[::ffff:10.0.0.2]:5433": true, "127.0.0.1:80": true, "[::1]:80": true,
		"[2001:db8::1]:53": true, "10.0.0.2:5432": false, "10.0.0.3:5433": false, "[2001:db8::1]:443": false,
		"[::ffff:192.0.2.1]:443": false,
	} {
		to, isIP := destinationIn(sockaddr(text))
		require.True(t, isIP, text)
		require.Equal(t, want, o.allows(to), text)
	}
	for _, raw := range [][]byte{nil, sockaddr("[::1]:80")[:20], make([]byte, 28)} {
		_, isIP := destinationIn(raw)
		require.False(t, isIP)
	}
}

func TestOnlyFilesThatDifferFromTheImageCountAsChanged(t *testing.T) {
	dir := t.TempDir()
	seed := filepath.Join(dir, "seed")
	require.NoError(t, os.WriteFile(seed, []byte("1"), 0o600))
	require.NoError(t, os.Chtimes(seed, time.Time{}, time.Unix(1, 0)))
	folders := []string{dir, filepath.Join(dir, "missing")}
	first := surveyFiles(folders)
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "empty/folders"), 0o700))
	require.NoError(t, os.Chmod(seed, 0o644))
	require.False(t, surveyFiles(folders).differsFrom(first))

	require.NoError(t, os.WriteFile(seed, []byte("2"), 0o600))
	second := surveyFiles(folders)
	require.True(t, second.differsFrom(first))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "empty/upload"), nil, 0o600))
	require.True(t, surveyFiles(folders).differsFrom(second))
}
