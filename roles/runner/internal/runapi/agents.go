// This file has the HTTP handlers that list, drain and quarantine agents.

package runapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// AgentSilence is how long an agent may be silent before it counts as disconnected.
const AgentSilence = 30 * time.Second

const agentsSQL = `
SELECT a.id, CASE WHEN a.quarantined_at IS NOT NULL THEN 'quarantined'
                  WHEN a.link IS NULL OR a.last_seen <= coordination.clock() - $2::interval THEN 'away'
                  WHEN a.closing THEN 'closing' WHEN a.drain_requested_at IS NOT NULL THEN 'draining' ELSE 'ready' END,
       coalesce(a.node, ''), a.slots, (SELECT count(*) FROM forge.leases l WHERE l.agent_id = a.id AND l.state = 'active'), a.labels, a.build,
       a.session, a.unaccepted, a.first_seen, a.last_seen, a.drain_requested_at, a.quarantined_at, a.quarantine_reason, coalesce(p.pool, ''),
       a.id IN (SELECT agent_id FROM forge.trusted_agents)
  FROM forge.agents a LEFT JOIN forge.agent_pools p ON p.agent_id = a.id WHERE $1 = '' OR a.id = $1 ORDER BY a.id`

const agentLeasesSQL = `
SELECT l.id::text, j.run_id, j.name, l.attempt, l.leased_at, l.accepted_at, l.expires_at, l.note
  FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE l.agent_id = $1 AND l.state = 'active' ORDER BY l.leased_at, l.id`

func queueAgent(b *pgx.Batch, id string, into *[]model.AgentInfo) {
	b.Queue(agentsSQL, id, AgentSilence).Query(func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (a model.AgentInfo, err error) {
			err = row.Scan(&a.ID, &a.State, &a.Node, &a.Slots, &a.Held, &a.Labels, &a.Build, &a.Session, &a.Unaccepted,
				&a.FirstSeen, &a.LastSeen, &a.DrainRequestedAt, &a.QuarantinedAt, &a.QuarantineReason, &a.Pool, &a.Trusted)
			a.Labels, a.Features = model.SplitFeatures(a.Labels)
			return a, err
		})
		return err
	})
}

// Agents lists all registered agents, without their leases.
func Agents(ctx context.Context, db gateway.Database) ([]model.AgentInfo, error) {
	var all []model.AgentInfo
	if err := db.Batch(ctx, func(b *pgx.Batch) { queueAgent(b, "", &all) }); err != nil {
		return nil, fmt.Errorf("list agents: %w", err)
	}
	return gateway.OrEmpty(all), nil
}

// agentInfo returns one agent with its leases; access.ErrNotFound when there is none.
func (a *API) agentInfo(ctx context.Context, id string) (model.AgentInfo, error) {
	var found []model.AgentInfo
	var leases []model.AgentLease
	if !validAgent(id) {
		return model.AgentInfo{}, access.ErrNoAgent.Because("no agent %.64q", id)
	}
	err := a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		queueAgent(b, id, &found)
		b.Queue(agentLeasesSQL, id).Query(func(rows pgx.Rows) (err error) {
			leases, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (l model.AgentLease, err error) {
				return l, row.Scan(&l.ID, &l.Run, &l.Job, &l.Attempt, &l.LeasedAt, &l.AcceptedAt, &l.ExpiresAt, &l.Note)
			})
			return err
		})
	})
	switch {
	case err != nil:
		return model.AgentInfo{}, fmt.Errorf("read agent %s: %w", id, err)
	case len(found) == 0:
		return model.AgentInfo{}, access.ErrNoAgent.Because("no agent %q", id)
	}
	found[0].Leases = leases
	return found[0], nil
}

// validAgent reports whether id can be an agent's ID. It refuses the empty string, which would select all agents.
func validAgent(id string) bool {
	return id != "" && len(id) <= 64 && model.ValidateName("agent", id) == nil
}

func (a *API) agents(w http.ResponseWriter, r *http.Request) error {
	all, err := Agents(r.Context(), a.cfg.Store)
	if err != nil {
		return err
	}
	access.WriteJSON(w, http.StatusOK, model.AgentListDocument{APIVersion: apiVersion, Kind: "AgentList", Agents: all})
	return nil
}

func (a *API) agent(w http.ResponseWriter, r *http.Request) error {
	info, err := a.agentInfo(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	access.WriteJSON(w, http.StatusOK, model.AgentDocument{APIVersion: apiVersion, Kind: "Agent", AgentInfo: info})
	return nil
}

// agentAction is an operator's action on an agent. Every action is idempotent, and writes only database columns that API clients may change.
type agentAction struct {
	action string // the name in the audit log
	sql    string // updates the agent $1, with the reason $2
}

var (
	drainAgent = agentAction{"agent.drain", `
UPDATE forge.agents SET drain_requested_at = coalesce(drain_requested_at, coordination.clock()) WHERE id = $1 AND $2::text IS NOT NULL`}
	undrainAgent = agentAction{"agent.undrain", `
UPDATE forge.agents SET drain_requested_at = NULL WHERE id = $1 AND $2::text IS NOT NULL`}
	quarantineAgent = agentAction{"agent.quarantine", `
UPDATE forge.agents SET quarantined_at = coalesce(quarantined_at, coordination.clock()), quarantine_reason = $2 WHERE id = $1`}
	releaseAgent = agentAction{"agent.release", `
UPDATE forge.agents SET quarantined_at = NULL, quarantine_reason = '', unaccepted = 0 WHERE id = $1 AND $2::text IS NOT NULL`}
)

// change returns an HTTP handler that applies act to the agent named in the path. The handler writes
// an audit record, and responds with the agent's state.
func (a *API) change(act agentAction) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		var req model.AgentRequest
		if err := optionalJSON(w, r, &req); err != nil {
			return err
		}
		id := r.PathValue("id")
		if !validAgent(id) {
			return access.ErrNoAgent.Because("no agent %.64q", id)
		}
		if len(req.Reason) > wire.MaxReason || model.ValidateName("reason", "x"+req.Reason) != nil && req.Reason != "" {
			return access.ErrBadRequest.Because("reason: the text must be printable and at most %d bytes long", wire.MaxReason)
		}
		var n int64
		err := a.cfg.Store.Batch(r.Context(), func(b *pgx.Batch) { b.Queue(act.sql, id, req.Reason).Exec(gateway.RowsAffected(&n)) })
		switch {
		case err != nil:
			err = fmt.Errorf("%s %s: %w", act.action, id, err)
		case n == 0:
			err = access.ErrNoAgent.Because("no agent %q", id)
		}
		a.audit(r.Context(), act.action, id, req.Reason, err)
		if err != nil {
			return err
		}
		a.cfg.Notify(events.Orders) // Wake the daemon to which the agent is connected.
		a.cfg.Notify(events.Work)
		info, err := a.agentInfo(r.Context(), id)
		if err != nil {
			return err
		}
		access.WriteJSON(w, http.StatusOK, model.AgentDocument{APIVersion: apiVersion, Kind: "Agent", AgentInfo: info})
		return nil
	}
}

// auditTimeout is how long a response waits for its audit record.
const auditTimeout = time.Second

// audit records an action and its result, even if the client has disconnected.
func (a *API) audit(ctx context.Context, action, target, detail string, result error) {
	if a.cfg.Audit == nil {
		return
	}
	node, epoch := a.cfg.Whose()
	rec := cluster.AuditRecord{
		Actor: access.CallerOf(ctx).String(), Action: action, Target: target, Outcome: "accepted", Detail: detail, Node: node, Epoch: epoch,
	}
	if fault := (*access.Fault)(nil); errors.As(result, &fault) {
		rec.Outcome, rec.Detail = "refused", result.Error()
	} else if result != nil {
		rec.Outcome, rec.Detail = "unknown", result.Error()
	}
	ctx, done := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer done()
	if err := a.cfg.Audit.Record(ctx, rec); err != nil {
		a.cfg.Logger.Warn("audit record not written", "action", action, "target", target, "outcome", rec.Outcome, "err", err)
	}
}
