// This file implements doctor's warning about an untrusted agent that can become root through Docker.
// It warns only if the agent shares its machine with a trusted agent or a host.

package api

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// CodeDockerAccess is the code of the finding that an untrusted agent with access to Docker shares a machine with a trusted agent or a host.
const CodeDockerAccess = "FY-SVC-029"

// dockerNeighboursSQL selects the untrusted agents with Docker access that share a machine with a host or a trusted agent. It relies
// on the names that `forgeyard fleet` assigns: a machine's agent and host have the same name, and its trusted agent adds a suffix.
const dockerNeighboursSQL = `
SELECT a.id FROM forge.agents a
 WHERE $1 = ANY (a.labels) AND a.link IS NOT NULL AND NOT EXISTS (SELECT FROM forge.trusted_agents t WHERE t.agent_id = a.id)
   AND (EXISTS (SELECT FROM forge.trusted_agents t WHERE t.agent_id = left(a.id, 56) || '-trusted') OR EXISTS (SELECT FROM forge.hosts h WHERE h.name = a.id))
 ORDER BY a.id`

func (a API) dockerFindings(ctx context.Context) []health.Finding {
	var agents []string
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &agents, dockerNeighboursSQL, runs.FeatureDocker) }); err != nil {
		a.Logger.Warn("cannot read which agents use Docker", "err", err)
	}
	if len(agents) == 0 {
		return nil
	}
	return []health.Finding{{
		Code: CodeDockerAccess, Severity: health.SeverityWarning, Evidence: fmt.Sprintf("%.300s", strings.Join(agents, ", ")),
		Summary: fmt.Sprintf("untrusted agents that use Docker on the machine of a trusted agent or a deploy host: %d", len(agents)),
		Fix:     "move the agent to another machine, or use Podman",
	}}
}
