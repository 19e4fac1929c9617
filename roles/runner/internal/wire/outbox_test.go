// This test checks that several messages are batched into one write.

package wire

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// writes records each write separately, so that a test can see how messages were batched.
type writes struct {
	Frames
	all [][][]byte
}

func (w *writes) WriteFrames(_ context.Context, frames [][]byte) error {
	w.all = append(w.all, frames)
	return nil
}

func TestOutboxIsSentInOrderAndInFewWrites(t *testing.T) {
	o := NewOutbox()
	for i := range outboxLimit {
		require.True(t, o.Post(Message{Start: &Start{Lease: strconv.Itoa(i)}}))
	}
	require.False(t, o.Post(Message{}), "a peer that does not read costs bounded memory")
	<-o.Ready()
	w := &writes{}
	require.NoError(t, SendAll(t.Context(), Peeked(NewLink(w), Message{}), o.Take(), time.Minute))
	require.Len(t, w.all, 2, "about 45 kB")
	next := 0
	for _, frames := range w.all {
		for _, frame := range frames {
			m, err := DecodeMessage(frame)
			require.NoError(t, err)
			require.Equal(t, strconv.Itoa(next), m.Start.Lease)
			next++
		}
	}
	require.Equal(t, outboxLimit, next)
	require.Empty(t, o.Take())
}
