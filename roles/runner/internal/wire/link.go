// This file implements a link over a stream of frames, and the agents' QUIC dialer.

package wire

import (
	"context"

	"github.com/forgeyard/forgeyard/transport"
)

// These stream priorities ensure that transfers never delay heartbeats.
const (
	linkPriority     = 1
	TransferPriority = 5
)

// QUIC dials daemons through an agent's endpoint.
type QUIC struct {
	Endpoint *transport.Endpoint
}

// Dial opens a link to the daemon at addr.
func (q QUIC) Dial(ctx context.Context, addr string) (Uplink, error) {
	stream, err := q.open(ctx, addr, linkPriority)
	if err != nil {
		return nil, err
	}
	return quicUplink{frameLink: frameLink{stream}, Connection: stream, dialer: q, addr: addr}, nil
}

func (q QUIC) open(ctx context.Context, addr string, urgency int8) (*transport.Stream, error) {
	stream, _, err := q.Endpoint.OpenStreamAddr(ctx, addr, transport.FamilyAgent)
	if err != nil {
		return nil, err
	}
	stream.SetPriority(urgency)
	return stream, nil
}

type quicUplink struct {
	frameLink
	Connection
	dialer QUIC
	addr   string
}

// Open opens a stream on the connection of the link.
func (l quicUplink) Open(ctx context.Context) (Frames, error) {
	stream, err := l.dialer.open(ctx, l.addr, TransferPriority)
	if err != nil {
		return nil, err // Avoid returning a nil *Stream in a non-nil interface.
	}
	return stream, nil
}

// BulkOpener is an Uplink that has a faster way for large transfers.
type BulkOpener interface {
	OpenBulk(ctx context.Context) (Frames, error)
}

// OpenBulk implements BulkOpener.
func (l quicUplink) OpenBulk(ctx context.Context) (Frames, error) {
	stream, _, err := l.dialer.Endpoint.OpenBulkStreamAddr(ctx, l.addr, transport.FamilyAgent)
	if err != nil {
		return nil, err
	}
	stream.SetPriority(TransferPriority)
	return stream, nil
}

// NewLink returns a Link that sends each message as one frame of f.
func NewLink(f Frames) Link { return frameLink{f} }

type frameLink struct{ frames Frames }

func (l frameLink) Send(ctx context.Context, m Message) error {
	b, err := EncodeMessage(m)
	if err != nil {
		return err
	}
	return l.frames.WriteFrame(ctx, b)
}

func (l frameLink) Receive(ctx context.Context) (Message, error) {
	b, err := l.frames.ReadFrame(ctx)
	if err != nil {
		return Message{}, err
	}
	return DecodeMessage(b)
}

func (l frameLink) Close() error {
	l.frames.Close()
	return nil
}

// Peeked wraps a link whose first message was already read. The wrapper's first Receive returns that message again.
func Peeked(l Link, first Message) Link { return &peekedLink{Link: l, first: &first} }

type peekedLink struct {
	Link
	first *Message
}

func (l *peekedLink) Receive(ctx context.Context) (Message, error) {
	if m := l.first; m != nil {
		l.first = nil
		return *m, nil
	}
	return l.Link.Receive(ctx)
}
