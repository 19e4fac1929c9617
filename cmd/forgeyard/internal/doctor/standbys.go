// This file implements the check of the standbys that the connection string names. Forgeyard watches them, but does not manage them.

package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/store"
)

const codeStandby = "FY-CHECK-071"

// serversIn returns the PostgreSQL servers in r that are in any of the given states.
func serversIn(r store.Replication, states ...store.ServerState) []store.Server {
	return slices.DeleteFunc(slices.Clone(r.Servers), func(s store.Server) bool { return !slices.Contains(states, s.State) })
}

// streamingStandbys counts PostgreSQL's streaming standbys. It includes those that are connected to
// the primary but missing from the connection string.
func streamingStandbys(r store.Replication) int {
	named := len(r.Servers) - len(serversIn(r, store.ServerPrimary))
	return len(serversIn(r, store.ServerStreaming)) + max(0, r.Senders-named)
}

// standbys reports the missing PostgreSQL standbys. A standby that does not answer is assumed to be merely slow, as long as the primary is still
// connected to every standby. A dead standby is reported once the primary drops it after wal_sender_timeout, which is a minute by default.
func standbys(in Input) []health.Finding {
	r := in.Replication
	missing := serversIn(r, store.ServerStalled, store.ServerSilent)
	named := len(missing) + len(serversIn(r, store.ServerStreaming))
	onlySlow := len(serversIn(r, store.ServerStalled)) == 0 && r.Senders >= named
	if len(missing) == 0 || onlySlow {
		return nil
	}
	var problems []string
	for _, s := range missing {
		problems = append(problems, s.Address+": "+s.Problem)
	}
	f := health.Finding{
		Code: codeStandby, Severity: warning, Subject: "postgresql", Evidence: strings.Join(problems, "; "),
		Summary: fmt.Sprintf("PostgreSQL is missing a standby: %d of %d are streaming", named-len(missing), named),
		Fix:     "start or rebuild the standby before you stop another machine; see: forgeyard explain " + codeStandby,
	}
	if r.Senders < r.Required {
		f.Severity, f.Summary = failure, f.Summary+", so every commit waits"
	}
	return []health.Finding{f}
}
