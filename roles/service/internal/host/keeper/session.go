// The keeper's side of its connections from the link: orders and questions.

package keeper

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func (k *keeper) serve(ctx context.Context, raw net.Conn) {
	conn := local.NewConn(raw)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	opening, err := local.Receive[local.Opening](conn)
	stop()
	switch {
	case err == nil && opening.Session:
		k.serveSession(ctx, conn, opening)
	case err != nil || opening.Download == nil || !k.link.Deliver(*opening.Download, conn):
		_ = conn.Close()
	}
}

func (k *keeper) serveSession(life context.Context, conn *local.Conn, opening local.Opening) {
	ctx, cancel := context.WithCancel(life)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	k.join(opening.Cluster)
	s := k.link.Begin(ctx, cancel, wire.FromHost{Keeper: &wire.Keeper{Capabilities: append(wire.Capabilities(), k.Ports.Capabilities()...)}})
	defer k.link.Finish(s)
	k.tasks.Go(func() { k.link.Write(s, conn) })
	k.tasks.Go(func() { k.sendTraffic(ctx, s) })
	for heard := time.Now(); ; heard = time.Now() {
		m, err := local.Receive[wire.ToHost](conn)
		if err == nil && opening.Pings && local.Stale(heard) { // the next session brings the present orders
			err = errors.New("the keeper or the link was stopped for a while, so what waits may be outdated")
		}
		if err != nil {
			k.Logger.Debug("the link's session has ended", "err", err)
			return
		}
		if o := m.Order; o != nil && environmentName.MatchString(o.Environment) {
			k.give(life, *o, opening.Cluster)
		} else if o != nil {
			k.Logger.Warn("ignored an order with an invalid name", "environment", o.Environment)
		}
		if m.Forget != "" {
			k.forget(m.Forget)
		}
		if m.Complete {
			k.stopAsking()
		}
		if r := m.Logs; r != nil && r.Stream != nil {
			k.tasks.Go(func() { k.link.Send(s, wire.FromHost{Logs: k.answerStream(ctx, *r)}) })
		} else if r != nil {
			k.link.Send(s, wire.FromHost{Logs: k.logs(*m.Logs)})
		}
	}
}

func (k *keeper) logs(r wire.LogRequest) *wire.LogAnswer {
	if len(r.Secrets) > 0 && environmentName.MatchString(r.Environment) {
		answer := &wire.LogAnswer{ID: r.ID}
		for _, name := range r.Secrets {
			if _, err := k.readSecretFile(r.Environment, name); err != nil {
				answer.Text += err.Error() + "\n"
			}
		}
		return answer
	}
	k.mu.Lock()
	e := k.environments[r.Environment]
	k.mu.Unlock()
	if e == nil {
		return &wire.LogAnswer{ID: r.ID, Error: "this host has never run " + r.Environment}
	}
	text, next, err := e.output.Read(r.Lines, r.After)
	if err != nil {
		return &wire.LogAnswer{ID: r.ID, Error: err.Error()}
	}
	return &wire.LogAnswer{ID: r.ID, Text: text, Next: next}
}
