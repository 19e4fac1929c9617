// This file relays a transfer (the bulk input or output of `env exec`, or a long log) between a daemon and the keeper.

package link

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// transfer relays one stream of bulk data between a daemon and the keeper. An interruption is not
// fatal, because the client of `forgeyard env exec` can continue without the stream.
func (s *session) transfer(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, wire.TransferTimeout)
	defer cancel()
	stream, request, _, err := s.open(ctx, s.address, downloadPriority, wire.Opening{Transfer: id})
	if err != nil {
		s.Logger.Debug("cannot open a transfer", "err", err)
		return
	}
	defer stream.Close()
	conn, end, err := s.dialKeeper(ctx, local.Opening{Transfer: request})
	if err == nil {
		defer end()
		deadline, _ := ctx.Deadline()
		if err = conn.SetDeadline(deadline); err == nil {
			err = wire.Relay(wire.NewByteStream(ctx, stream), conn, cancel)
		}
	}
	if err != nil {
		s.Logger.Debug("a transfer was interrupted", "err", err)
	}
}
