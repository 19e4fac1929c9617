// This file closes an environment to writes while its data is about to be replaced, and keeps its port open for the
// maintenance page.

package keeper

import (
	"cmp"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// withoutWorkers returns the intent with only the web process of each live instance. A restore's candidate keeps its
// workers, because they write to the restored data.
func (in intent) withoutWorkers() intent {
	for _, i := range []**wire.Instance{&in.base, &in.converging, &in.finalizing, &in.prior} {
		if *i != nil {
			*i = &wire.Instance{ID: (*i).ID, Revision: (*i).Revision.WithoutWorkers()}
		}
	}
	return in
}

// applyClosure must run before the processes are arranged, so that no request reaches one that it should not.
func (e *environment) applyClosure(in intent) {
	c := e.Closure
	// The page stays until the instance that follows the closure has started, or has failed to.
	reopens := e.decision.converging() && e.decision.wanted() != nil
	switch {
	case c.Pages, c.Writes && (in.closed || in.base == nil), e.closed == routes.ClosedToAll && reopens:
		e.closed = routes.ClosedToAll
	case c.Writes:
		e.closed = routes.ClosedToWrites
	default:
		e.closed = routes.Open
	}
	e.serving.proxy.SetClosed(e.name, e.closed)
	if e.closed == routes.ClosedToAll || e.decision.Base == nil && c.Listen != "" {
		e.serving.pagePort = cmp.Or(c.Listen, e.serving.pagePort)
	} else {
		e.serving.pagePort = ""
	}
	if c.Writes {
		e.tasks.StopWriters("an undo or a restore")
	}
}

func (e *environment) reportClosure(r *wire.Report) {
	r.WritesClosed = e.Closure.Writes && !e.processes.Stopping() && !e.tasks.MayWrite()
}
