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

// serversIn returns the connection string's servers that are in one of the states.
func serversIn(r store.Replication, states ...store.ServerState) []store.Server {
	return slices.DeleteFunc(slices.Clone(r.Servers), func(s store.Server) bool { return !slices.Contains(states, s.State) })
}

// streamingStandbys counts the streaming standbys that the connection string lists, plus the primary's standbys that it does not list.
func streamingStandbys(r store.Replication) int {
	named := len(r.Servers) - len(serversIn(r, store.ServerPrimary))
	return len(serversIn(r, store.ServerStreaming)) + max(0, r.Senders-named)
}

// standbys reports the missing PostgreSQL standbys. It ignores a server that is only slow to answer, as long as the primary is connected to every
// standby. The primary closes the connection to a dead standby after wal_sender_timeout, which is a minute by default.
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
