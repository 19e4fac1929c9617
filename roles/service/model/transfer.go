// Large amounts of the input and output of `env exec`, as plain bytes.

package model

import (
	"encoding/binary"
	"fmt"
	"io"
)

// MaxTransfer bounds the bytes of input in one request, and the output that a host keeps until it is confirmed.
const MaxTransfer = 8 << 20

// CommandInputProgress answers input that was sent as plain bytes.
type CommandInputProgress struct {
	Meta
	Offset int64 `json:"offset"` // the command has its input up to here; send the rest again
}

// The first byte of a chunk's header.
const stdoutChunk, stderrChunk = 1, 2

// WriteTo writes a byte that names the chunk's stream, its length in four bytes, and its data.
func (c Chunk) WriteTo(w io.Writer) (int64, error) {
	header := []byte{stdoutChunk}
	if c.Stderr {
		header[0] = stderrChunk
	}
	n, err := w.Write(binary.BigEndian.AppendUint32(header, uint32(len(c.Data))))
	if err != nil {
		return int64(n), err
	}
	data, err := w.Write(c.Data)
	return int64(n + data), err
}

// ReadChunk reads what WriteTo has written into a buffer of MaxCommandData bytes. It returns io.EOF between two chunks.
func ReadChunk(r io.Reader, buffer []byte) (Chunk, error) {
	var header [5]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return Chunk{}, err
	}
	size := binary.BigEndian.Uint32(header[1:])
	if header[0] != stdoutChunk && header[0] != stderrChunk || int64(size) > int64(len(buffer)) {
		return Chunk{}, fmt.Errorf("%x is not the header of a chunk", header)
	}
	if _, err := io.ReadFull(r, buffer[:size]); err != nil {
		return Chunk{}, fmt.Errorf("a chunk is cut off: %w", err)
	}
	return Chunk{Data: buffer[:size], Stderr: header[0] == stderrChunk}, nil
}
