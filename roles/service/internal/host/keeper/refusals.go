// This file warns the operator about connections that the proxy has refused, when they suggest that a setting is wrong.

package keeper

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// reportRefusalsEvery limits how often the keeper reports to the daemon that the proxy has rejected
// clients. Without a limit, any visitor could cause a flood of reports.
const reportRefusalsEvery = 30 * time.Second

// followRefusals wakes every environment's loop to send a report when the proxy signals new refusals. It runs until ctx is done.
func (es *environments) followRefusals(ctx context.Context) {
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, reportRefusalsEvery) {
		select {
		case <-ctx.Done():
		case <-es.host.Proxy.Refused():
			for _, e := range es.all() {
				e.loop.Wake()
			}
		}
	}
}

func (e *environment) reportRefusals(r *wire.Report) {
	clients, headers := e.serving.proxy.Refusals(e.name)
	if !e.loop.Due(clients.Until) {
		r.Warn(wire.WarnRefusedClient, fmt.Sprintf("its access rule has refused clients of its private port (%d so far, the last from %s); "+
			"if an environment there uses it, add that address to access.addresses", clients.Count, clients.Peer))
	}
	u := e.serving.unit
	public := e.domains.Has() || u != nil && listens(&u.Instance) && !model.ListensPrivately(u.Revision.Listen)
	if public && !e.loop.Due(headers.Until) {
		r.Warn(wire.WarnRefusedHeader, fmt.Sprintf("the host has refused PROXY headers (%d so far, the last from %s); if that is your balancer, "+
			"add it to proxy_protocol in fleet.yaml; if it is a visitor, turn off the balancer's client IP preservation", headers.Count, headers.Peer))
	}
}
