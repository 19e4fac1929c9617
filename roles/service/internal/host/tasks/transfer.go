// This file implements transfers, the fast path for large amounts of a command's input and output.

package tasks

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// transferIdle is the idle timeout of a bulk transfer. The transfer ends when the command prints nothing for this long.
	transferIdle = 20 * time.Millisecond
	pieceSize    = 256 << 10
)

// Transfer streams a running command's input or output over a connection from the link process. It returns an error if no such command runs here.
func (s *Set) Transfer(ctx context.Context, t wire.Transfer, conn io.ReadWriter) error {
	found, ok := s.streams.Load(t.Command)
	switch {
	case !ok:
		return errors.New("no such command runs on this host")
	case t.Size > 0:
		return found.(*stream).receiveInput(ctx, t, conn)
	}
	return found.(*stream).sendOutput(ctx, t.After, conn)
}

// receiveInput passes input to the command for as long as the command keeps reading, and then reports how many bytes it accepted.
func (s *stream) receiveInput(ctx context.Context, t wire.Transfer, conn io.ReadWriter) error {
	in, piece := io.LimitReader(conn, t.Size), make([]byte, pieceSize)
	answer, until := wire.Transferred{Offset: t.Offset}, time.Now().Add(streamWait)
	for taking := true; ; {
		n, err := in.Read(piece)
		// If the command stops accepting input, keep reading and discard the rest. The client does not read
		// the reply until it has sent all of its input.
		if taking && n > 0 {
			s.mu.Lock()
			s.hear()
			if taking = s.take(ctx, model.CommandInput{Offset: answer.Offset, Data: piece[:n]}, until); taking {
				answer.Offset += int64(n)
			}
			s.mu.Unlock()
		}
		if errors.Is(err, io.EOF) {
			return json.NewEncoder(conn).Encode(answer)
		} else if err != nil {
			return err
		}
	}
}

// sendOutput writes output chunks, starting at the sequence number in `next`. It stops when the buffer is full, the
// output pauses, or a second has passed. The chunks stay buffered until the caller's next request acknowledges them.
func (s *stream) sendOutput(ctx context.Context, next int64, conn io.Writer) error {
	s.mu.Lock()
	s.hear()
	s.forget(next)
	s.outputLimit = model.MaxTransfer
	s.notify()
	s.mu.Unlock()
	out := bufio.NewWriterSize(conn, pieceSize)
	for until := time.Now().Add(streamWait); time.Now().Before(until); {
		chunks := s.awaitChunks(ctx, next)
		if len(chunks) == 0 {
			break
		}
		for _, chunk := range chunks {
			_, _ = chunk.WriteTo(out) // The error is ignored here, because Flush returns it.
		}
		if err := out.Flush(); err != nil {
			return err
		}
		next += int64(len(chunks))
	}
	return nil
}

// awaitChunks returns the command's output chunks, starting at the given sequence number. It returns
// nil if that chunk was dropped, or does not arrive within transferIdle.
func (s *stream) awaitChunks(ctx context.Context, from int64) []model.Chunk {
	s.mu.Lock()
	defer s.mu.Unlock()
	for until := time.Now().Add(transferIdle); from >= s.first; {
		if i := from - s.first; i < int64(len(s.chunks)) {
			return s.chunks[i:]
		}
		if s.ended || s.size > s.outputLimit || !s.await(ctx, until) {
			break
		}
	}
	return nil
}
