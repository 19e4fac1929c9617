// This file tests finding a container's listening ports in the kernel's socket tables.

package container

import (
	"net"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListenerOnLoopbackIsDetected(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	require.Equal(t, OnLoopback, Listens(os.Getpid(), l.Addr().(*net.TCPAddr).Port))
}

func TestListeningStateIsReadFromKernelTables(t *testing.T) {
	line := func(local, state string) string { return "0: " + local + " 00000000:0000 " + state + " 0\n" }
	for tables, want := range map[string]Listening{
		line("00000000:0051", "0A"):                               NotListening,
		line("00000000:0050", "01"):                               NotListening,
		line("0100007F:0050", "0A"):                               OnLoopback,
		line("00000000000000000000000001000000:0050", "0A"):       OnLoopback,
		line("0000000000000000FFFF00000100007F:0050", "0A"):       OnLoopback,
		line("00000000000000000000000000000000:0050", "0A"):       Reachable,
		line("0100007F:0050", "0A") + line("020011AC:0050", "0A"): Reachable,
	} {
		require.Equal(t, want, listening(tables, 80), tables)
	}
}
