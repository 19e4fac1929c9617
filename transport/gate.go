// This file limits the number of unauthenticated connections. An incoming connection counts from its first packet until the peer has identified itself in
// its hello message.

package transport

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/quic-go/quic-go"
)

// gate counts the incoming connections that have not completed the hello exchange yet.
type gate struct{ waiting atomic.Int64 }

func (g *gate) count() int { return int(g.waiting.Load()) }

// visit is the slot that one incoming connection takes from the limit on unauthenticated connections. It is released
// exactly once.
type visit struct {
	gate *gate
	gone atomic.Bool
}

// leave stops counting the connection towards the limit on unauthenticated connections. It returns false if that was already done.
func (v *visit) leave() bool {
	held := v.gone.CompareAndSwap(false, true)
	if held {
		v.gate.waiting.Add(-1)
	}
	return held
}

type visitKey struct{}

var errFull = errors.New("the connection limit has been reached")

// enter reserves a slot for an incoming connection when its first packet arrives. The slot cannot
// leak: it is released at the latest when the connection closes, which cancels ctx.
func (e *Endpoint) enter(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	waiting := int(e.gate.waiting.Add(1))
	if waiting > e.limits.Handshakes || waiting+e.peers.total() > e.limits.Connections || !e.tasks.Begin() {
		e.gate.waiting.Add(-1)
		return nil, errFull
	}
	v := &visit{gate: &e.gate}
	context.AfterFunc(ctx, func() {
		defer e.tasks.End()
		if !v.leave() {
			return
		}
		// The connection was closed before the peer sent its hello message. Report that only if the TLS
		// handshake failed. If this node refused the peer, the refusal has already been reported.
		var err *Error
		if errors.As(classify(context.Cause(ctx)), &err) && (err.Code == CodeNetwork || err.Code == CodeNoCertificate) {
			e.rejected(info.RemoteAddr, pki.Subject{}, err)
		}
	})
	return context.WithValue(ctx, visitKey{}, v), nil
}

func visitOf(qc *quic.Conn) *visit {
	v, _ := qc.Context().Value(visitKey{}).(*visit)
	return v
}
