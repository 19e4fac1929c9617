// This file checks, over real TCP, that only an orderly close counts as the death of the process at the other end.

package echo

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

var holder = fsm.IncarnationID{15: 7}

func listenTCP(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func serveLifelines(t *testing.T) net.Listener {
	l, ended := listenTCP(t), make(chan struct{})
	go func() { defer close(ended); ServeLifelines(l, holder) }()
	t.Cleanup(func() { _ = l.Close(); <-ended })
	return l
}

// hold opens a lifeline, a TCP connection that is kept open to detect the peer's death. It returns
// once the connection is established. The returned channel receives the result of HoldLifeline.
func hold(ctx context.Context, t *testing.T, l net.Listener) <-chan error {
	conn, err := DialTCP(ctx, l.Addr().String())
	require.NoError(t, err)
	held, ended := make(chan fsm.IncarnationID, 1), make(chan error, 1)
	go func() { ended <- HoldLifeline(ctx, conn, func(of fsm.IncarnationID) { held <- of }) }()
	require.Equal(t, holder, <-held)
	return ended
}

func TestEOFMarksAPeerDeadOnlyAfterAValidGreeting(t *testing.T) {
	whole := greeting + string(holder[:])
	for said, dead := range map[string]bool{
		whole: true, "": false, greeting: false, whole + "more": false, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n": false,
	} {
		l := listenTCP(t)
		conn, err := DialTCP(t.Context(), l.Addr().String())
		require.NoError(t, err)
		other, err := l.Accept()
		require.NoError(t, err)
		_, err = other.Write([]byte(said))
		require.NoError(t, err)
		require.NoError(t, other.Close())
		err = HoldLifeline(t.Context(), conn, func(fsm.IncarnationID) {})
		require.Equal(t, dead, err == nil, "after %q: %v", said, err)
	}
}

func TestLivenessServerResetsConnectionsInsteadOfClosingThem(t *testing.T) {
	l := serveLifelines(t)
	oldest := hold(t.Context(), t, l)
	var others []<-chan error
	for range maxLifelines {
		others = append(others, hold(t.Context(), t, l))
	}
	require.Error(t, <-oldest, "it made room")
	for _, ended := range others {
		require.Empty(t, ended)
	}
	require.NoError(t, l.Close())
	for _, ended := range others {
		require.Error(t, <-ended)
	}
}

func TestClosingALivenessConnectionLocallyDoesNotReportADeadPeer(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := hold(ctx, t, serveLifelines(t))
	cancel()
	require.Error(t, <-ended)
}
