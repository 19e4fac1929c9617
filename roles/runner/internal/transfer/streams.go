// Package transfer moves inputs, outputs, secrets and the blobs of images between an agent and whichever daemon is
// connected. A [Client] retries a failed transfer, so a job survives the loss of a daemon.
package transfer

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// MaxStreams is the maximum number of streams that an agent has open at once. It matches the daemon's limit for each peer.
	MaxStreams = 64
	// StallTimeout is how long a transfer may make no progress before it is restarted.
	StallTimeout = 30 * time.Second
)

// Backoff returns the pauses between the tries of one transfer.
func Backoff() backoff.Pause {
	return backoff.Pause{First: 200 * time.Millisecond, Limit: 5 * time.Second}
}

// Streams opens the transfer streams of one agent.
type Streams struct {
	awaitUplink func(context.Context) (wire.Uplink, error)
	tokens      chan struct{} // one for each open stream
}

// NewStreams returns a Streams that opens transfer streams to a daemon. It calls awaitUplink to get the current connection.
func NewStreams(awaitUplink func(context.Context) (wire.Uplink, error)) *Streams {
	return &Streams{awaitUplink: awaitUplink, tokens: make(chan struct{}, MaxStreams)}
}

// Stream is a transfer that the daemon has accepted. The caller must call Close.
type Stream struct {
	wire.TransferStream
	Ready wire.Ready
	Close func()

	daemon wire.Uplink
}

// Open starts a transfer. It waits for a free stream and for a connected daemon, which must then accept the transfer within timeout.
func (s *Streams) Open(ctx context.Context, request wire.Transfer, timeout time.Duration) (Stream, error) {
	return s.openAt(ctx, nil, request, timeout)
}

// openAt is like Open, but opens the stream on the connection "earlier" if that is not nil. Even then,
// it first waits until the agent is connected to some daemon, as a sign that the network works.
func (s *Streams) openAt(ctx context.Context, earlier wire.Uplink, request wire.Transfer, timeout time.Duration) (_ Stream, err error) {
	select {
	case s.tokens <- struct{}{}:
	case <-ctx.Done():
		return Stream{}, context.Cause(ctx)
	}
	defer func() {
		if err != nil {
			<-s.tokens
		}
	}()
	uplink, err := s.awaitUplink(ctx)
	if err != nil {
		return Stream{}, err
	}
	if earlier != nil {
		uplink = earlier
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errStalled)
	defer cancel()
	open := uplink.Open
	if bulk, ok := uplink.(wire.BulkOpener); ok && mayBeLarge(request) {
		open = bulk.OpenBulk
	}
	frames, err := open(ctx)
	if err != nil {
		return Stream{}, err
	}
	stream, ready, err := wire.OpenTransfer(ctx, frames, request)
	if err != nil {
		frames.Close()
		return Stream{}, causeOr(ctx, err)
	}
	return Stream{TransferStream: stream, Ready: ready, daemon: uplink, Close: func() { frames.Close(); <-s.tokens }}, nil
}

// mayBeLarge reports whether a transfer may need more than one frame. The size of a download is not known in advance.
func mayBeLarge(request wire.Transfer) bool {
	return isResumableUpload(request) || request.Fetch != nil || request.FetchBlob != nil
}

func isResumableUpload(request wire.Transfer) bool {
	upload := cmp.Or(request.Store, request.StoreBlob)
	return upload != nil && upload.Resumable
}
