// This file defines the binary encoding with which `env exec` transfers large amounts of input and output.

package model

import (
	"encoding/binary"
	"fmt"
	"io"
)

// MaxTransfer limits a command's input per request. It also limits the output that a host buffers until the caller acknowledges it.
const MaxTransfer = 8 << 20

// CommandInputProgress is the response to input that was sent as raw bytes.
type CommandInputProgress struct {
	Meta
	Offset int64 `json:"offset"` // Offset is the number of input bytes that the command has received. The client must resend everything after it.
}

// These values of the first byte of a chunk's header identify its stream.
const stdoutChunk, stderrChunk = 1, 2

// WriteTo writes the chunk as one byte for its stream, four bytes for its length, and its data.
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

// ReadChunk reads a chunk that was written by [Chunk.WriteTo]. The buffer should have MaxCommandData bytes. ReadChunk
// returns io.EOF if the input stops between two chunks.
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
