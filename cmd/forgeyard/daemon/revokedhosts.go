// This file produces the doctor's warning about hosts that still try to connect after they were removed or have missed a CA rotation.

package daemon

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	codeRevokedHost = "FY-SVC-055"
	// revokedHostMemory is how long the daemon keeps reporting a host after refusing its revoked
	// certificate. A running host retries each daemon far more often than this, so the report has no gaps.
	revokedHostMemory = time.Minute
)

// revokedHosts records when each host with a revoked certificate was last refused. An outsider cannot make the map grow,
// because only this fleet's own certificates can be revoked. The zero value is ready to use, and is safe for concurrent use.
type revokedHosts struct {
	mu        sync.Mutex
	refusedAt map[string]time.Time
}

func (r *revokedHosts) refused(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusedAt == nil {
		r.refusedAt = map[string]time.Time{}
	}
	r.refusedAt[host] = time.Now()
}

func (r *revokedHosts) recent() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.refusedAt, func(_ string, at time.Time) bool { return time.Since(at) > revokedHostMemory })
	return slices.Sorted(maps.Keys(r.refusedAt))
}

func (r *revokedHosts) findings(ctx context.Context, placement func(context.Context) (diagnosis.Placement, error)) (found []health.Finding) {
	hosts := r.recent()
	if len(hosts) == 0 {
		return nil
	}
	now, _ := placement(ctx) // The error is ignored, because the refusal is worth reporting without the database too.
	for _, host := range hosts {
		f := health.Finding{
			Code: codeRevokedHost, Severity: health.SeverityWarning, Subject: "host/" + host,
			Summary:  "the host " + host + " is locked out, and may still run services",
			Evidence: host + " tries to connect with a certificate that was revoked, or whose authority was retired",
			Fix: "if it has missed a rotation, its data is intact, so run: forgeyard fleet renew; " +
				"if it was removed, switch it off, or run there: systemctl disable --now forgeyard-host forgeyard-keeper",
		}
		if slices.Contains(now.Present, host) { // The host itself is connected, so the refused machine is the one whose name it has taken over.
			f.Summary = "the old machine that " + host + " has replaced is still switched on"
			f.Evidence = host + " is connected, and another machine tries to connect under its name with a revoked certificate"
			f.Fix = "when no visitor arrives at the old machine any more, switch it off, or run there: forgeyard fleet remove --here"
		}
		found = append(found, f)
	}
	return found
}
