// This file queues a link's outgoing messages, so that several can share one write.

package wire

import (
	"context"
	"sync"
	"time"
)

// outboxLimit is far above the number of messages that MaxSlots leases can have pending.
const outboxLimit = 4 * MaxSlots

// Outbox queues the messages for one link, in order. It is safe for concurrent use, and holds no
// memory while it is empty.
type Outbox struct {
	wake chan struct{}

	mu      sync.Mutex
	waiting []Message
}

// NewOutbox returns an empty outbox.
func NewOutbox() *Outbox { return &Outbox{wake: make(chan struct{}, 1)} }

// Post queues a message without blocking. It returns false if the outbox is full, which means that
// the peer does not read.
func (o *Outbox) Post(m Message) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.waiting) >= outboxLimit {
		return false
	}
	o.waiting = append(o.waiting, m)
	select {
	case o.wake <- struct{}{}:
	default:
	}
	return true
}

// Ready returns a channel that signals when messages are queued.
func (o *Outbox) Ready() <-chan struct{} { return o.wake }

// Take removes and returns the messages that wait.
func (o *Outbox) Take() []Message {
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.waiting
	o.waiting = nil
	return taken
}

// batchBytes is the buffer size at which encoded messages are written out, even if more are queued.
const batchBytes = 32 << 10

// batchWriter is implemented by Frames that can write several frames at once, as a QUIC stream can.
type batchWriter interface {
	WriteFrames(ctx context.Context, frames [][]byte) error
}

// SendAll sends messages in order, and applies timeout to each write. Over QUIC, it batches small
// messages into one write to save packets. The peer receives the same frames as it would from Link.Send.
func SendAll(ctx context.Context, l Link, messages []Message, timeout time.Duration) error {
	w, batches := batchWriterOf(l)
	for len(messages) > 0 {
		ctx, done := context.WithTimeout(ctx, timeout)
		sent, err := 1, error(nil)
		if batches {
			sent, err = sendBatch(ctx, w, messages)
		} else {
			err = l.Send(ctx, messages[0])
		}
		done()
		if err != nil {
			return err
		}
		messages = messages[sent:]
	}
	return nil
}

// batchWriterOf returns the batchWriter that underlies a link from this package. For other Link implementations ok is
// false, because their Send must be called for each message.
func batchWriterOf(l Link) (w batchWriter, ok bool) {
	switch l := l.(type) {
	case frameLink:
		w, ok = l.frames.(batchWriter)
	case quicUplink:
		return batchWriterOf(l.frameLink)
	case *peekedLink:
		return batchWriterOf(l.Link)
	}
	return w, ok
}

// sendBatch writes the first messages, about batchBytes of them, and returns their number.
func sendBatch(ctx context.Context, w batchWriter, messages []Message) (int, error) {
	var frames [][]byte
	for size := 0; size < batchBytes && len(frames) < len(messages); {
		b, err := EncodeMessage(messages[len(frames)])
		if err != nil {
			return 0, err
		}
		frames, size = append(frames, b), size+len(b)
	}
	return len(frames), w.WriteFrames(ctx, frames)
}
