// This file tests the setting for how long a host that is shutting down waits for the load balancer to remove it.

package readiness

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// rarelyChecked is a fake Proxy that has had no load balancer check in the last minute.
type rarelyChecked struct {
	lastAnswer
	checks int64
}

func (p *rarelyChecked) Visits() routes.Visits { return routes.Visits{Checks: p.checks} }

func TestStoppingHostHonoursBalancerWaitEvenWithoutARecentHealthCheck(t *testing.T) {
	const wait = 150 * time.Second
	for name, c := range map[string]struct {
		state            wire.CopyState
		checks           int64
		configured, want time.Duration
	}{
		"a host with a domain":   {state: wire.CopyServing, configured: wait, want: wait},
		"one that was checked":   {checks: 1, configured: wait, want: wait},
		"the host of a database": {configured: wait},
		"without the setting":    {state: wire.CopyServing, checks: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, began := NewMonitor(&rarelyChecked{checks: c.checks}, slog.New(slog.DiscardHandler)), time.Now()
			defer m.Close()
			m.SetCopy("shop/production", c.state)
			m.Leave(t.Context(), c.configured)
			require.Equal(t, c.want, time.Since(began), name)
		})
	}
}
