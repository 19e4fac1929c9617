// This file opens a bulk data stream (a transfer) to a host's keeper, through whichever daemon holds that host's link.

package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
)

const (
	// transferOpening is the timeout for a host's link to open a transfer.
	transferOpening = 2 * time.Second
	// transferPriority is the lowest priority, so that a transfer delays no other stream of the connection.
	transferPriority = 6
)

// peerTransfer is the first frame of a stream between daemons.
type peerTransfer struct {
	Host     string         `json:"host"`
	Transfer *wire.Transfer `json:"transfer"`
}

// awaitedTransfer is a transfer whose stream the host has been asked to open.
type awaitedTransfer struct {
	opened chan *transport.Stream
	done   <-chan struct{} // closed when the stream is no longer used
}

// Transfer opens a connection to the host's keeper, sends the request t, and passes the connection to
// the `use` callback. The connection closes when ctx is cancelled.
func (g *Gateway) Transfer(ctx context.Context, host model.Host, t wire.Transfer, use func(keeper io.ReadWriter) error) error {
	node, err := fsm.ParseNodeID(host.Node)
	if err != nil {
		return errNotConnected
	}
	if node == g.Node || g.Peers == nil {
		return g.transferHere(ctx, host.Name, t, use)
	}
	opening, cancel := context.WithTimeout(ctx, transferOpening)
	defer cancel()
	s, err := g.Peers.OpenStream(opening, node, transport.FamilyControl)
	if err != nil {
		return err
	}
	defer s.Close()
	s.SetPriority(transferPriority)
	if err := write(ctx, s, peerTransfer{Host: host.Name, Transfer: &t}); err != nil {
		return err
	}
	return use(wire.NewByteStream(ctx, s))
}

// servePeerTransfer relays another daemon's transfer to a host that is connected to this one.
func (g *Gateway) servePeerTransfer(ctx context.Context, from transport.Peer, s *transport.Stream) {
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, wire.TransferTimeout)
	defer cancel()
	s.SetPriority(transferPriority)
	err := g.entry.Load().Handle(ctx, func(ctx context.Context) error {
		asked, err := read[peerTransfer](ctx, s)
		if err != nil || asked.Transfer == nil {
			return err
		}
		return g.transferHere(ctx, asked.Host, *asked.Transfer, func(keeper io.ReadWriter) error {
			return wire.Relay(wire.NewByteStream(ctx, s), keeper, cancel)
		})
	})
	if err != nil {
		g.Logger.Debug("a transfer relayed for another daemon was interrupted", "daemon", from.Subject.ID, "err", err)
	}
}

func (g *Gateway) transferHere(ctx context.Context, host string, t wire.Transfer, use func(keeper io.ReadWriter) error) error {
	id, done := rand.Text(), make(chan struct{})
	defer close(done)
	awaited := awaitedTransfer{opened: make(chan *transport.Stream), done: done}
	g.mu.Lock()
	l := g.links[host]
	if l != nil {
		g.transfers.Store(host+" "+id, awaited)
		defer g.transfers.Delete(host + " " + id)
		l.send(wire.ToHost{Transfer: id})
	}
	g.mu.Unlock()
	if l == nil {
		return errNotConnected
	}
	select {
	case s := <-awaited.opened:
		s.SetPriority(transferPriority)
		if err := write(ctx, s, t); err != nil {
			return err
		}
		return use(wire.NewByteStream(ctx, s))
	case <-time.After(transferOpening):
		return errors.New("the host did not open the data stream in time")
	case <-ctx.Done():
		return ctx.Err()
	}
}

// serveTransfer passes a stream that a host has opened to the transfer that is waiting for it. It returns when the transfer has finished.
func (g *Gateway) serveTransfer(host, id string, s *transport.Stream) error {
	found, ok := g.transfers.LoadAndDelete(host + " " + id)
	if !ok {
		return errors.New("no transfer is waiting for this stream")
	}
	awaited := found.(awaitedTransfer)
	select {
	case awaited.opened <- s:
		<-awaited.done
	case <-awaited.done:
	}
	return nil
}
