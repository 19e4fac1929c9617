// Doctor's finding about hosts that were removed from the fleet and still try to connect.

package daemon

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	codeRevokedHost = "FY-SVC-055"
	// revokedHostMemory is far longer than the pause of a host's link, which tries every daemon in each round.
	revokedHostMemory = time.Minute
)

// revokedHosts remembers when each host was last refused. Only a certificate of this fleet can be revoked, so no stranger can
// add a name. The zero value is ready, and is safe for concurrent use.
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

func (r *revokedHosts) findings() []health.Finding {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.refusedAt, func(_ string, at time.Time) bool { return time.Since(at) > revokedHostMemory })
	if len(r.refusedAt) == 0 {
		return nil
	}
	return []health.Finding{{
		Code: codeRevokedHost, Severity: health.SeverityWarning, Evidence: fmt.Sprintf("%.300s", strings.Join(slices.Sorted(maps.Keys(r.refusedAt)), ", ")),
		Summary: fmt.Sprintf("hosts with a revoked certificate that try to connect, and may still run services: %d", len(r.refusedAt)),
		Fix:     "switch the host off, or run there: systemctl disable --now forgeyard-host forgeyard-keeper",
	}}
}
