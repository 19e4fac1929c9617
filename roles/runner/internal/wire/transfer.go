// This file defines the transfer protocol, which moves data between an agent and the artifact store through a daemon.

package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// These are the limits of transfers, in bytes unless they say otherwise.
const (
	// MaxData limits the data of one frame, and so one chunk of a log.
	MaxData = 256 << 10
	// maxFrame is the maximum size of an encoded frame, which is MaxData plus its envelope.
	maxFrame = MaxData + 1024
	// LogWindow is how many chunks of a log may be sent ahead of their acknowledgement.
	LogWindow = 4
	// DefaultLogLimit limits the log of an attempt whose offer names no limit.
	DefaultLogLimit = 64 << 20
)

// Transfer is the first message of a transfer stream, and has exactly one field set. Each transfer has its own stream,
// so that data never delays a heartbeat. The daemon authorizes it by the agent's certificate and the lease, and answers
// Ready or Refused. Either side can abort by closing the stream, and any transfer may be repeated on another daemon.
type Transfer struct {
	Fetch *Fetch `cbor:"1,keyasint,omitempty"`
	Store *Store `cbor:"2,keyasint,omitempty"`
	Log   *Log   `cbor:"3,keyasint,omitempty"`

	Secrets *Secrets `cbor:"4,keyasint,omitempty"`

	// These requests transfer one blob of a container image. ClaimBlob asks to reuse an already stored blob
	// instead of uploading it; the reply is a Ready frame with no data. FetchBlob downloads a blob that the
	// same lease has claimed or uploaded. StoreBlob uploads a blob, and leaves the Name and Path fields empty.
	ClaimBlob *Fetch `cbor:"5,keyasint,omitempty"`
	FetchBlob *Fetch `cbor:"6,keyasint,omitempty"`
	StoreBlob *Store `cbor:"7,keyasint,omitempty"`
}

// Secrets asks for the stored secrets that the job names. The lease is active and this agent's, and the agent is trusted.
//
//	daemon → Ready         then a Secret for each that is set, then End
//	       → Refused       at any time
type Secrets struct {
	Lease string `cbor:"1,keyasint"`
}

// Secret carries the value of one secret.
type Secret struct {
	Name  string `cbor:"1,keyasint"`
	Value []byte `cbor:"2,keyasint"`
}

// Fetch asks for a blob: the run's source, or an artifact of the job's needs.
// The lease is active and this agent's.
//
//	daemon → Ready{Size}   then Data …, then End once the whole blob was verified
//	       → Refused       at any time, even in the middle of the data
type Fetch struct {
	Lease  string `cbor:"1,keyasint"`
	Digest string `cbor:"2,keyasint"` // "sha256:<hex>"
	// Offset is how many bytes the agent already has. Ready.Offset says how many the daemon actually skips.
	Offset int64 `cbor:"3,keyasint,omitempty"`
}

// Store keeps a declared output of the attempt. The lease is active and this
// agent's. A repeat with the same digest is answered like the first.
//
//	daemon → Ready         the agent may send
//	agent  → Data …, End{Size, Digest}
//	daemon → Done          the blob is durable and its row committed
//	       → Refused       at any time
type Store struct {
	Lease  string `cbor:"1,keyasint"`
	Name   string `cbor:"2,keyasint"` // the output's name
	Path   string `cbor:"3,keyasint"`
	Size   int64  `cbor:"4,keyasint"` // bytes of the archive that follows
	Digest string `cbor:"5,keyasint"` // the archive's "sha256:<hex>"
	// Blobs lists the digests of all blobs of an image output. If it is set, the agent sends the image's index instead
	// of an archive. It is a pointer so that the type Store stays comparable, which existing programs may rely on.
	Blobs *[]string `cbor:"6,keyasint,omitempty"`
	// Resumable means that the agent will start sending at Ready.Offset, so the daemon may keep the bytes of an interrupted upload.
	Resumable bool `cbor:"7,keyasint,omitempty"`
}

// Log appends to the attempt's log. The lease is this agent's, active or ended
// not long ago. A stream may end at any time, for example while the job is
// quiet; the next one continues where Ready says.
//
//	daemon → Ready{Offset}          the log's stored length: the agent continues there
//	agent  → Chunk{Offset, Data} …  in order, without gaps, at most LogWindow not acknowledged
//	daemon → Ack{Offset}            the stored length now; one for each chunk, in order
//	agent  → End{Size}              once the attempt has ended: the log's whole length; the stored length must equal it
//	daemon → Done                   the log is final
//	       → Refused                at any time; not Retry: the agent drops the rest
type Log struct {
	Lease string `cbor:"1,keyasint"`
}

// Frame is any frame of a transfer stream after the first. Exactly one field is set.
type Frame struct {
	// The following frames are sent by the daemon.
	Ready   *Ready   `cbor:"1,keyasint,omitempty"`
	Ack     *Ack     `cbor:"2,keyasint,omitempty"`
	Done    *Done    `cbor:"3,keyasint,omitempty"`
	Refused *Refused `cbor:"4,keyasint,omitempty"`
	Secret  *Secret  `cbor:"8,keyasint,omitempty"`
	// The following frames are sent by the side that has the data.
	Data  []byte `cbor:"5,keyasint,omitempty"` // 1 to MaxData bytes
	Chunk *Chunk `cbor:"6,keyasint,omitempty"`
	End   *End   `cbor:"7,keyasint,omitempty"`
}

// Ready is the daemon's reply that accepts a transfer.
type Ready struct {
	Size int64 `cbor:"1,keyasint,omitempty"` // for Fetch, the blob's size in bytes
	// Offset is the byte position at which a Fetch or Store transfer starts. For a Log transfer, it is the number of bytes already stored.
	Offset int64 `cbor:"2,keyasint,omitempty"`
	Absent bool  `cbor:"3,keyasint,omitempty"` // for ClaimBlob, true if the blob is not available, so that the job must upload it
}

// Chunk is a piece of a log.
type Chunk struct {
	Offset int64  `cbor:"1,keyasint"` // the position of Data's first byte in the log
	Data   []byte `cbor:"2,keyasint"` // 1 to MaxData bytes, before compression
}

// Ack acknowledges a chunk: the log is stored up to Offset.
type Ack struct {
	Offset int64 `cbor:"1,keyasint"`
}

// End says that all bytes were sent.
type End struct {
	Size   int64  `cbor:"1,keyasint,omitempty"`
	Digest string `cbor:"2,keyasint,omitempty"` // for Store, the digest of the data sent
}

// Done confirms that a Store or Log transfer has succeeded.
type Done struct{}

// Refused aborts a transfer, with a stable Code ("FY-…"). Retry means that the same request may succeed later or on
// another daemon, as when the artifact store is unreachable.
type Refused struct {
	Code   string `cbor:"1,keyasint"`
	Reason string `cbor:"2,keyasint"` // at most MaxReason bytes
	Retry  bool   `cbor:"3,keyasint,omitempty"`
}

// Error implements the error interface.
func (r *Refused) Error() string {
	if r.Code == "" {
		return r.Reason
	}
	return r.Code + " " + r.Reason
}

// TransferServer handles an agent's transfer streams on the daemon. ServeTransfer owns the stream
// until it returns. Its argument `agent` is the id from the agent's certificate.
type TransferServer interface {
	ServeTransfer(ctx context.Context, agent string, open Transfer, s TransferStream) error
}

// TransferStream carries the frames that follow a Transfer message; both ends use it.
type TransferStream struct {
	frames Frames
}

// NewTransferStream wraps a stream whose Transfer message has been read.
func NewTransferStream(f Frames) TransferStream { return TransferStream{frames: f} }

// OpenTransfer starts a transfer on the stream f. It sends the request `open` to the daemon, and waits
// for the Ready reply. The caller must close the stream, even after an error.
func OpenTransfer(ctx context.Context, f Frames, open Transfer) (TransferStream, Ready, error) {
	s := TransferStream{frames: f}
	b, err := EncodeMessage(Message{Transfer: &open})
	if err == nil {
		err = f.WriteFrame(ctx, b)
	}
	if err != nil {
		return s, Ready{}, fmt.Errorf("open transfer: %w", err)
	}
	m, err := s.Receive(ctx)
	var refused *Refused
	switch {
	case errors.As(err, &refused):
		return s, Ready{}, refused // A refusal needs no further context.
	case err != nil:
		return s, Ready{}, fmt.Errorf("open transfer: %w", err)
	case m.Ready == nil:
		return s, Ready{}, errors.New("open transfer: the daemon did not reply with a Ready frame")
	}
	return s, *m.Ready, nil
}

// Send writes one frame.
func (s TransferStream) Send(ctx context.Context, f Frame) error {
	b, err := EncodeFrame(f)
	if err != nil {
		return err
	}
	return s.frames.WriteFrame(ctx, b)
}

// Receive reads one frame. A Refused frame comes as the error *Refused; io.EOF
// means that the peer closed the stream.
func (s TransferStream) Receive(ctx context.Context) (Frame, error) {
	b, err := s.frames.ReadFrame(ctx)
	if err != nil {
		return Frame{}, err
	}
	f, err := DecodeFrame(b)
	if err == nil && f.Refused != nil {
		return Frame{}, f.Refused
	}
	return f, err
}

// SendAll sends what r yields as Data frames and returns how many bytes that was.
func (s TransferStream) SendAll(ctx context.Context, r io.Reader) (int64, error) {
	buf := make([]byte, MaxData)
	var sent int64
	for {
		n, err := io.ReadFull(r, buf)
		if n > 0 {
			if err := s.Send(ctx, Frame{Data: buf[:n]}); err != nil {
				return sent, err
			}
			sent += int64(n)
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return sent, nil
		}
		if err != nil {
			return sent, err
		}
	}
}

// Reader returns a reader for the Data frames, which returns io.EOF once the End frame has arrived. ctx applies to
// every read.
func (s TransferStream) Reader(ctx context.Context) *DataReader {
	return &DataReader{ctx: ctx, s: s}
}

// DataReader is an io.Reader over the Data frames of a transfer.
type DataReader struct {
	ctx  context.Context
	s    TransferStream
	rest []byte
	end  *End
	err  error
}

// End returns the frame that terminated the data. It is nil until Read has returned io.EOF.
func (d *DataReader) End() *End { return d.end }

// Read implements io.Reader. A stream that ends without End is io.ErrUnexpectedEOF.
func (d *DataReader) Read(p []byte) (int, error) {
	for len(d.rest) == 0 && d.err == nil {
		f, err := d.s.Receive(d.ctx)
		switch {
		case errors.Is(err, io.EOF):
			d.err = io.ErrUnexpectedEOF
		case err != nil:
			d.err = err
		case f.End != nil:
			d.end, d.err = f.End, io.EOF
		case len(f.Data) == 0:
			d.err = errors.New("transfer: expected a Data or End frame")
		default:
			d.rest = f.Data
		}
	}
	if len(d.rest) == 0 {
		return 0, d.err
	}
	n := copy(p, d.rest)
	d.rest = d.rest[n:]
	return n, nil
}

// EncodeFrame writes one frame of a transfer stream.
func EncodeFrame(f Frame) ([]byte, error) {
	b, err := encMode.Marshal(f)
	if err != nil {
		return nil, fmt.Errorf("encode frame: %w", err)
	}
	if len(b) > maxFrame {
		return nil, fmt.Errorf("encode frame: %d bytes; the limit is %d", len(b), maxFrame)
	}
	return b, nil
}

// DecodeFrame reads one frame of a transfer stream.
func DecodeFrame(b []byte) (Frame, error) {
	var f Frame
	if len(b) > maxFrame {
		return f, fmt.Errorf("decode frame: %d bytes; the limit is %d", len(b), maxFrame)
	}
	if err := decMode.Unmarshal(b, &f); err != nil {
		return Frame{}, fmt.Errorf("decode frame: %w", err)
	}
	return f, nil
}

// MaxLog limits the bytes that a daemon stores of one log. It is the agents' limit plus room for their truncation
// notice.
const MaxLog = DefaultLogLimit + 4<<10
