// This file waits for a load balancer to remove the host before the host's services stop.

package readiness

import (
	"cmp"
	"context"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// A load balancer is assumed to need leastChecks failed health checks, and the time leastWait, to remove a host.
	// Three checks, 5 s apart, are typical. Counting checks is not enough, because a balancer may check from several
	// nodes, or once for each port.
	leastChecks, leastWait = 3, 17 * time.Second
	// quietPeriod is the time without visitor requests after which the host assumes that the load balancer has removed it.
	quietPeriod = 3 * time.Second
	longestWait = 30 * time.Second
)

// removal tracks a stopping host's wait to be taken out of the load balancer. The wait begins when the
// host deliberately starts to fail the balancer's health checks.
type removal struct {
	configured time.Duration // the configured time to wait for the load balancer; zero if unset
	waited     time.Duration
	checks     int64         // the number of failed checks
	quiet      time.Duration // the time since the last request of a visitor
}

// complete reports whether the load balancer can be assumed to have removed this host, so that the services may
// stop. A pause in the requests is not enough evidence, because a site with few visitors has many such pauses.
func (r removal) complete() bool {
	if r.configured > 0 {
		return r.waited >= r.configured
	}
	return r.waited >= longestWait || r.waited >= leastWait && r.checks >= leastChecks && r.quiet >= quietPeriod
}

// Leave makes the host answer 503 permanently. If a balancer has checked the host recently, Leave returns once that balancer has stopped
// sending visitors, after 30 s at the latest, or when ctx ends. It reports whether there was such a balancer.
//
// A configured wait, unless it is zero, replaces that estimate.
// It also applies to a host with domains that has seen no recent check, because a slow balancer's last check may be long ago.
//
// Meanwhile each response closes its connection, so every further request means that the balancer has opened a new one.
func (m *Monitor) Leave(ctx context.Context, configured time.Duration) (balanced bool) {
	m.mu.Lock()
	m.facts.Stopping = true
	m.decide()
	hasDomains := len(m.facts.Copies) > 0
	m.mu.Unlock()

	m.proxy.Flush()
	if expected := configured > 0 && (hasDomains || m.proxy.Visits().Checks > 0); !expected && !m.proxy.Balanced() {
		return false
	}
	m.log.Info("waiting for the balancer to remove this host", "limit", cmp.Or(configured, longestWait))
	began, before := time.Now(), m.proxy.Visits()
	requests, lastRequest := before.Requests, began
	for backoff.Sleep(ctx, 250*time.Millisecond) == nil {
		now := m.proxy.Visits()
		if now.Requests != requests {
			requests, lastRequest = now.Requests, time.Now()
		}
		r := removal{configured: configured, waited: time.Since(began), checks: now.Checks - before.Checks, quiet: time.Since(lastRequest)}
		if !r.complete() {
			continue
		}
		if r.quiet < quietPeriod {
			m.log.Warn("requests still arrive, but the host stops anyway; make the balancer check more often, or raise balancer_wait in fleet.yaml")
		}
		break
	}
	return true
}
