// The agent's transfer streams: opened beside whichever link is up, a bounded number at a time.

package agent

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// openStream is a transfer under way. done must be called.
type openStream struct {
	wire.TransferStream
	done func()
}

// openTransfer waits for a link and for one of the agent's streams, and begins a transfer.
func (a *Agent) openTransfer(ctx context.Context, what wire.Transfer) (openStream, wire.Ready, error) {
	select {
	case a.streams <- struct{}{}:
	case <-ctx.Done():
		return openStream{}, wire.Ready{}, context.Cause(ctx)
	}
	leave := func() { <-a.streams }
	link, err := a.uplink(ctx)
	if err != nil {
		leave()
		return openStream{}, wire.Ready{}, err
	}
	bounded, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	frames, err := link.Open(bounded)
	if err != nil {
		leave()
		return openStream{}, wire.Ready{}, err
	}
	s, ready, err := wire.OpenTransfer(bounded, frames, what)
	if err != nil {
		frames.Close()
		leave()
		return openStream{}, wire.Ready{}, err
	}
	return openStream{TransferStream: s, done: func() { frames.Close(); leave() }}, ready, nil
}

// uplink waits for a link that is up.
func (a *Agent) uplink(ctx context.Context) (wire.Uplink, error) {
	for {
		a.mu.Lock()
		l, changed := a.link, a.linkChanged
		a.mu.Unlock()
		if l != nil {
			return l.link, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// setLink notes the link that is up, nil for none. The caller holds a.mu.
func (a *Agent) setLink(l *agentLink) {
	a.link = l
	close(a.linkChanged)
	a.linkChanged = make(chan struct{})
}

// warn logs err, if it is not nil.
func (a *Agent) warn(what string, err error) {
	if err != nil {
		a.log.Warn(what, "err", err)
	}
}
