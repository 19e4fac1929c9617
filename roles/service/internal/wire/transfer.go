// This file defines transfers, which carry large amounts of a command's input or output or of a log, as plain bytes
// on a stream of their own.
//
// A daemon sends a ToHost with a Transfer id. The link opens a stream with that id, reads a Transfer from it, and
// connects the stream to the keeper. A transfer may break off at any byte, or never begin, as with an earlier link or
// keeper. That loses nothing, because it uses the same offsets and chunk numbers as a StreamRequest.

package wire

import (
	"context"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Transfer asks for a command's output or for a log, or gives a command input.
type Transfer struct {
	Environment string `json:"environment"`
	Command     string `json:"command"`
	// Size is how many bytes of the command's input follow this message, and Offset is their position in
	// that input. The keeper replies with a Transferred message.
	Size   int64 `json:"size,omitempty"`
	Offset int64 `json:"offset,omitempty"`
	// After is used if Size is 0, which requests output. The keeper sends the chunks from this sequence
	// number on, in the format of model.Chunk.WriteTo.
	After int64 `json:"after,omitempty"`
	// Log is set in place of Command. The keeper sends the remaining pages of that search, compressed with S2.
	Log *EncodedRequest `json:"log,omitempty"`
}

// Transferred reports how many bytes of input a command has consumed in total.
type Transferred struct {
	Offset int64 `json:"offset"`
}

// TransferTimeout is the time after which a transfer is aborted if its other side has stopped responding.
const TransferTimeout = 30 * time.Second

const transferFrame = 256 << 10

// ByteStream presents a stream's frames as a plain stream of bytes. Its reads and writes fail once the context that it was created with is done.
type ByteStream struct {
	ctx    context.Context
	stream *transport.Stream
	unread []byte
}

// NewByteStream wraps a stream, which its caller still closes.
func NewByteStream(ctx context.Context, s *transport.Stream) *ByteStream {
	return &ByteStream{ctx: ctx, stream: s}
}

func (b *ByteStream) Read(p []byte) (n int, err error) {
	for len(b.unread) == 0 {
		if b.unread, err = b.stream.ReadFrame(b.ctx); err != nil {
			return 0, err
		}
	}
	n = copy(p, b.unread)
	b.unread = b.unread[n:]
	return n, nil
}

func (b *ByteStream) Write(p []byte) (int, error) {
	for written := 0; written < len(p); written += transferFrame {
		if err := b.stream.WriteFrame(b.ctx, p[written:min(len(p), written+transferFrame)]); err != nil {
			return written, err
		}
	}
	return len(p), nil
}

// Copy is like io.Copy, with a buffer of the size of a transfer's frames.
func Copy(to io.Writer, from io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, transferFrame))
}

// Relay copies the caller's input to the keeper, and the keeper's response to the caller. It calls abort as
// soon as either direction ends. The abort callback must make reads and writes fail on both connections.
func Relay(caller, keeper io.ReadWriter, abort func()) error {
	var input tasks.Children
	defer input.Wait()
	defer abort()
	input.Go(func() {
		defer abort()
		_, _ = Copy(keeper, caller) // This returns when the caller closes its side, which means that it no longer wants the response.
	})
	_, err := Copy(caller, keeper)
	return err
}
