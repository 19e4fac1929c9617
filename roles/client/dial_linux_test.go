// This file tests how long the client waits for a connection.

package client

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCallToASingleEndpointSurvivesALostSYNPacket(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") }))
	defer server.Close()
	address := server.Listener.Addr().String()

	// Make the kernel drop the client's SYN packet, by setting the listen backlog to 0 and filling the
	// queue with one connection. The client resends the SYN after a second.
	socket, err := server.Listener.(*net.TCPListener).SyscallConn()
	require.NoError(t, err)
	require.NoError(t, socket.Control(func(fd uintptr) { require.NoError(t, syscall.Listen(int(fd), 0)) }))
	waiting, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer waiting.Close()

	only, err := New([]string{address})
	require.NoError(t, err)
	defer only.Close()
	result := make(chan error, 1)
	go func() { result <- only.Post(t.Context(), "/", "", struct{}{}, new(struct{})) }()
	_, err = net.DialTimeout("tcp", address, DialTimeout+100*time.Millisecond)
	require.ErrorContains(t, err, "timeout", "connection requests are dropped for longer than DialTimeout")

	server.Start()
	require.NoError(t, <-result)
}
