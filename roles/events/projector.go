// This file implements the Projector, with which the leader records changes of the committed view as events.

package events

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	reloadEvery  = 5 * time.Second // how often the view is read again, in case a notification of a change was lost
	stalledAfter = 2 * time.Minute // An iteration of the loop counts as stalled once it has taken this long.
	seenEvery    = time.Hour       // seenEvery is how often the last-seen time of each current fact is refreshed, so that the fact is not pruned as old.
)

// Views is the part of the coordination backend that a Projector uses to turn changes of the cluster's state into events.
type Views interface {
	View() cluster.View
	Changes() (hint <-chan struct{}, stop func())
	Leadership() (cluster.Leadership, bool)
}

// Projector turns changes in the cluster's committed view into events. It covers leadership, role ownership, members'
// states and removals, exclusive operations and maintenance. Event ids are derived from the change, so a new leader does
// not emit duplicates. A short-lived state can be missed, such as a grant that is replaced before any leader sees it.
type Projector struct {
	views Views
	db    Database
	bus   *Bus
	log   *slog.Logger
	told  map[string]bool // the facts of the current view that are already in the database
	seen  time.Time       // when the current facts' last-seen time was refreshed in the database
}

// NewProjector returns a projector. Call Run to start it.
func NewProjector(views Views, db Database, bus *Bus, logger *slog.Logger) *Projector {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Projector{views: views, db: db, bus: bus, log: logger, told: map[string]bool{}}
}

// Run writes the view's changes as events while this node is the leader, until ctx is done. It never fails: what
// could not be written is tried again with the next change or in a few seconds.
func (p *Projector) Run(ctx context.Context) error {
	hint, stop := p.views.Changes()
	defer stop()
	t := tasks.NewTicker(reloadEvery)
	defer t.Stop()
	for {
		if _, leads := p.views.Leadership(); leads {
			err := p.project(ctx, p.views.View())
			actors.Report(ctx, err)
			if err != nil && ctx.Err() == nil {
				p.log.Debug("cannot store cluster events in PostgreSQL; retrying", "err", err)
			}
		} else {
			// This node is not the leader. Clear the cache of written events, because the events that another leader writes would make it stale.
			clear(p.told)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-hint:
		case <-t.C:
		}
	}
}

// projectSQL stores facts about the cluster's state, with an event for each, and skips facts whose id is already stored. Facts
// about members differ, because a member can return to an earlier state. They are checked for duplicates only against that
// member's latest fact. If a member fact reuses an older id, the view's log index ($2) is appended to make the id unique.
const projectSQL = `
WITH fresh AS (
  INSERT INTO coordination.events (id, kind, data)
  SELECT CASE WHEN e.kind = 'member.changed' AND EXISTS (SELECT FROM coordination.events WHERE id = e.id) THEN e.id || '/' || $2::bigint ELSE e.id END,
         e.kind, CASE WHEN e.member IS NULL THEN e.data ELSE jsonb_strip_nulls(jsonb_build_object('name', last.data->'name', 'index', $2::bigint)) || e.data END
    FROM jsonb_to_recordset($1::jsonb) AS e(id text, kind text, data jsonb, member text)
    LEFT JOIN LATERAL (SELECT id, data FROM coordination.events WHERE id > e.member AND id < e.member || '~'
                        ORDER BY at DESC, (data->>'index')::bigint DESC LIMIT 1) last ON true
   WHERE e.kind <> 'member.changed' OR last.id IS NULL OR NOT starts_with(last.id, e.id) AND coalesce((last.data->>'index')::bigint, 0) <= $2::bigint
  ON CONFLICT (id) DO NOTHING RETURNING id, kind, data)
INSERT INTO forge.outbox (kind, data) SELECT kind, data FROM fresh ORDER BY id`

// seenSQL marks the cluster facts with the ids in $1 as still true, by giving their rows the same new
// seen_at. The current facts are therefore the rows with the table's latest seen_at.
const seenSQL = `UPDATE coordination.events SET seen_at = (SELECT coordination.clock()) WHERE id = ANY ($1)`

// fact is one piece of cluster state, such as a leadership or a grant, that becomes one event.
type fact struct {
	ID   string         `json:"id"`
	Kind string         `json:"kind"`
	Data map[string]any `json:"data"`
	// Member is set only if the fact describes a member's state. It is the common prefix of the IDs of that member's state facts.
	Member string `json:"member,omitempty"`
}

func (p *Projector) project(ctx context.Context, v cluster.View) error {
	entry := actors.EntryOf(ctx)
	entry.Busy(stalledAfter)
	defer entry.Idle()
	current := facts(v)
	var fresh []fact
	told := make(map[string]bool, len(current))
	for _, f := range current {
		told[f.ID] = true
		if !p.told[f.ID] {
			fresh = append(fresh, f)
		}
	}
	due := time.Since(p.seen) >= seenEvery
	if len(fresh) > 0 || due {
		rows, err := json.Marshal(fresh)
		if err != nil {
			return fmt.Errorf("encode events: %w", err)
		}
		err = p.db.Batch(ctx, func(b *pgx.Batch) {
			if len(fresh) > 0 {
				b.Queue(projectSQL, rows, int64(v.Index))
			}
			if due {
				b.Queue(seenSQL, slices.Collect(maps.Keys(told)))
			}
		})
		if err != nil {
			return fmt.Errorf("record the cluster's state as events: %w", err)
		}
		if len(fresh) > 0 {
			p.bus.Notify(Happens)
		}
		if due {
			p.seen = time.Now()
		}
	}
	p.told = told
	return nil
}

// facts converts a view into cluster events, such as the current leader and role owners. Each has a unique, deterministic id.
func facts(v cluster.View) []fact {
	if !v.Initialised() {
		return nil
	}
	generation := v.Generation
	out := []fact{{
		ID: fmt.Sprintf("leader/%d/%d", generation, v.LeaderEpoch.Epoch), Kind: "cluster.leader",
		Data: map[string]any{"node": v.Leader, "term": v.LeaderEpoch.Term, "epoch": v.LeaderEpoch.Epoch, "generation": generation},
	}}
	for _, g := range v.Roles {
		if g.Vacant() {
			continue
		}
		out = append(out, fact{
			ID: fmt.Sprintf("grant/%d/%d", generation, g.Epoch), Kind: "role.granted",
			Data: map[string]any{"role": g.Role.String(), "epoch": g.Epoch, "node": g.Owner, "incarnation": g.Incarnation, "generation": generation},
		})
	}
	for _, r := range v.Releases {
		out = append(out, fact{
			ID: fmt.Sprintf("release/%d/%d", generation, r.Epoch), Kind: "role.released",
			Data: map[string]any{"role": r.Role.String(), "epoch": r.Epoch, "node": r.Node, "code": r.Code, "reason": r.Reason, "generation": generation},
		})
	}
	member := func(n fsm.NodeID) string { return fmt.Sprintf("member/%d/%s/", generation, n) }
	for _, n := range v.RemovedIDs {
		out = append(out, fact{ID: "removed/" + n.String(), Kind: "member.removed", Member: member(n), Data: map[string]any{"node": n}})
	}
	for _, m := range v.Members {
		out = append(out, fact{
			ID: fmt.Sprintf("%s%s/%s/%s", member(m.Node), m.Incarnation, m.Role, m.State), Kind: "member.changed", Member: member(m.Node),
			Data: map[string]any{
				"node": m.Node, "name": m.Name, "incarnation": m.Incarnation, "role": m.Role.String(), "state": m.State.String(), "build": m.Build,
			},
		})
	}
	for _, x := range v.Exclusive {
		out = append(out, fact{
			ID: fmt.Sprintf("exclusive/%d/%d", generation, x.Epoch), Kind: "exclusive.begun",
			Data: map[string]any{"scope": x.Scope.String(), "epoch": x.Epoch, "node": x.Owner, "generation": generation},
		})
	}
	if v.MaintenanceEpoch > 0 {
		out = append(out, fact{
			ID: fmt.Sprintf("maintenance/%d/%d", generation, v.MaintenanceEpoch), Kind: "cluster.maintenance",
			Data: map[string]any{
				"state": v.Maintenance.String(), "epoch": v.MaintenanceEpoch, "generation": generation,
				"reason": v.MaintenanceNote.Reason, "actor": v.MaintenanceNote.By,
			},
		})
	}
	return out
}
