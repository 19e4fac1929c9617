// This file re-exports the public names of package wire, the protocol between agents and daemons.

package runner

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// Types that package wire defines and documents.
type (
	Ack            = wire.Ack
	Answer         = wire.Answer
	Beat           = wire.Beat
	CancelOrder    = wire.CancelOrder
	Chunk          = wire.Chunk
	Complete       = wire.Complete
	Completed      = wire.Completed
	DataReader     = wire.DataReader
	Dialer         = wire.Dialer
	Done           = wire.Done
	Drain          = wire.Drain
	End            = wire.End
	Fetch          = wire.Fetch
	Frame          = wire.Frame
	Frames         = wire.Frames
	Goodbye        = wire.Goodbye
	Hello          = wire.Hello
	Input          = wire.Input
	Link           = wire.Link
	Log            = wire.Log
	Message        = wire.Message
	Offer          = wire.Offer
	Progress       = wire.Progress
	Pulse          = wire.Pulse
	QUIC           = wire.QUIC
	Ready          = wire.Ready
	Refused        = wire.Refused
	Release        = wire.Release
	Start          = wire.Start
	Store          = wire.Store
	Timing         = wire.Timing
	Transfer       = wire.Transfer
	TransferServer = wire.TransferServer
	TransferStream = wire.TransferStream
	Uplink         = wire.Uplink
	Verdict        = wire.Verdict
	Welcome        = wire.Welcome
)

// These are aliases for constants of package wire, which documents them.
const (
	Accepted        = wire.Accepted
	Busy            = wire.Busy
	DefaultLogLimit = wire.DefaultLogLimit
	LogWindow       = wire.LogWindow
	MaxData         = wire.MaxData
	MaxLog          = wire.MaxLog
	MaxMessage      = wire.MaxMessage
	MaxNote         = wire.MaxNote
	MaxReason       = wire.MaxReason
	MaxSlots        = wire.MaxSlots
	MaxTail         = wire.MaxTail
	ProtocolVersion = wire.ProtocolVersion
	Reread          = wire.Reread
	StillBeats      = wire.StillBeats
)

// DecodeFrame forwards to [wire.DecodeFrame].
func DecodeFrame(b []byte) (Frame, error) { return wire.DecodeFrame(b) }

// DecodeMessage forwards to [wire.DecodeMessage].
func DecodeMessage(b []byte) (Message, error) { return wire.DecodeMessage(b) }

// EncodeFrame forwards to [wire.EncodeFrame].
func EncodeFrame(f Frame) ([]byte, error) { return wire.EncodeFrame(f) }

// EncodeMessage forwards to [wire.EncodeMessage].
func EncodeMessage(m Message) ([]byte, error) { return wire.EncodeMessage(m) }

// NewLink forwards to [wire.NewLink].
func NewLink(f Frames) Link { return wire.NewLink(f) }

// OpenTransfer forwards to [wire.OpenTransfer].
func OpenTransfer(ctx context.Context, f Frames, open Transfer) (TransferStream, Ready, error) {
	return wire.OpenTransfer(ctx, f, open)
}
