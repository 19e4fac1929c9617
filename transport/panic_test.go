// This file tests that a handler's panic aborts only its own call or stream.

package transport_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport"
)

func TestPanickingHandlerFailsOnlyItsOwnCallOrStream(t *testing.T) {
	ca := authority(t)
	a, b := node(t, ca), node(t, ca)
	knows(a, b)
	b.Handle(transport.FamilyControl, "echo", echo)
	b.Handle(transport.FamilyControl, "panic", func(context.Context, transport.Peer, []byte) (any, error) { panic("in a call") })
	b.HandleStream(transport.FamilyControl, func(ctx context.Context, _ transport.Peer, s *transport.Stream) {
		_, _ = s.ReadFrame(ctx)
		panic("in a stream")
	})

	var wire *transport.WireError
	require.ErrorAs(t, a.Call(soon(t), b.id, transport.FamilyControl, "panic", nil, nil), &wire)
	require.Equal(t, "panic: in a call", wire.Message)
	require.True(t, wire.OutcomeUnknown, "the handler may have acted before it panicked")

	s, err := a.OpenStream(soon(t), b.id, transport.FamilyControl)
	require.NoError(t, err)
	defer s.Close()
	require.NoError(t, s.WriteFrame(soon(t), []byte("x")))
	_, err = s.ReadFrame(soon(t))
	require.ErrorIs(t, err, &transport.Error{Code: transport.CodeNetwork}, "the stream must not look complete")

	require.NoError(t, a.Call(soon(t), b.id, transport.FamilyControl, "echo", nil, nil))
}
