// This file reads the history of leaders and role owners, with the reason for each change.

package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Vacant is shown as the owner of an unassigned role.
const Vacant = "vacant"

// historyRows bounds how far back a history reads.
const historyRows = 5000

// historySQL selects the Raft events that leaders have copied to PostgreSQL, and the operators' actions. Rows with the same time are ordered by epoch, and
// the end of an epoch comes after its grant.
const historySQL = `
SELECT at, kind, data FROM (
  (SELECT at, kind, data FROM coordination.events ORDER BY at DESC LIMIT $1)
  UNION ALL
  (SELECT at, 'operator', jsonb_build_object('actor', actor, 'name', action || ' ' || target, 'reason', detail)
     FROM coordination.audit WHERE outcome = 'accepted' AND action LIKE 'cluster.%' ORDER BY seq DESC LIMIT $1)
) h ORDER BY at, (data->>'epoch')::bigint, kind`

// event is a row of historySQL.
type event struct {
	at                                            time.Time
	kind                                          string
	Node, Name, Role, State, Scope, Reason, Actor string
	Build, Incarnation                            string
	Term                                          uint64
	Epoch                                         fsm.Epoch
}

// ReadHistory reads the history from PostgreSQL. If that is unavailable, the result lists only the current owners and
// is marked as incomplete.
func ReadHistory(ctx context.Context, db *store.Store, s health.ClusterStatus) diagnosis.History {
	h := diagnosis.History{Header: s.Header}
	h.Kind = "History"
	events, err := readEvents(ctx, db)
	if err != nil {
		h.Incomplete, events = "PostgreSQL did not answer, so only the present owners are shown: "+err.Error(), present(s)
	}
	h.Changes = changes(events, s)
	return h
}

func readEvents(ctx context.Context, db *store.Store) (events []event, err error) {
	rows, err := db.Query(ctx, historySQL, historyRows)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var e event
		var data []byte
		if err := rows.Scan(&e.at, &e.kind, &data); err != nil {
			return nil, err
		}
		if json.Unmarshal(data, &e) == nil { // Skip events that do not decode, because a newer Forgeyard release may write other formats.
			events = append(events, e)
		}
	}
	return events, rows.Err()
}

func present(s health.ClusterStatus) (events []event) {
	if !s.Leader.Node.IsZero() {
		events = append(events, event{
			at: s.ObservedAt, kind: "cluster.leader", Node: s.Leader.Node.String(), Term: s.Leader.Epoch.Term, Epoch: s.Leader.Epoch.Epoch,
		})
	}
	for _, r := range s.RoleRows {
		if !r.Owner.IsZero() {
			events = append(events, event{at: s.ObservedAt, kind: "role.granted", Node: r.Owner.String(), Role: r.Role.String(), Epoch: r.Epoch})
		}
	}
	return events
}

func changes(events []event, s health.ClusterStatus) []diagnosis.Change {
	names := map[string]string{} // The names include those of removed members.
	for _, e := range events {
		if e.kind == "member.changed" {
			names[e.Node] = e.Name
		}
	}
	for _, m := range s.Members {
		names[m.Node.String()] = m.Name
	}
	list, last := []diagnosis.Change{}, map[string]int{}
	var leaderEpoch fsm.Epoch
	for _, e := range events {
		c := e.change(cmp.Or(names[e.Node], e.Node))
		if c.Subject == "" {
			continue
		}
		if e.kind == "cluster.leader" {
			leaderEpoch = e.Epoch
		}
		if i, ok := last[c.Subject]; ok && c.Subject != "operator" {
			before := &list[i]
			c.From, before.DurationMS = before.To, c.At.Sub(before.At).Milliseconds()
			c.Reason = cmp.Or(c.Reason, e.reasonAfter(*before, c, leaderEpoch))
		}
		last[c.Subject] = len(list)
		list = append(list, c)
	}
	return list
}

func (e event) change(node string) diagnosis.Change {
	c := diagnosis.Change{At: e.at.UTC(), Epoch: e.Epoch, To: node, DurationMS: -1, Reason: e.Reason, Actor: e.Actor}
	switch e.kind {
	case "cluster.leader":
		if e.Epoch > 0 {
			c.Subject, c.Reason = "leader", fmt.Sprintf("elected in term %d", e.Term)
		}
	case "role.granted":
		c.Subject = "role/" + e.Role
	case "role.released":
		c.Subject, c.To = "role/"+e.Role, Vacant
	case "member.changed":
		c.Subject, c.To = "member/"+node, strings.ToLower(e.State+" "+e.Role)
	case "member.removed":
		c.Subject, c.To = "member/"+node, "removed"
	case "exclusive.begun":
		c.Subject = "operation/" + e.Scope
	case "cluster.maintenance":
		c.Subject, c.To = "maintenance", e.State
	case "operator":
		c.Subject, c.To = "operator", e.Name
	}
	return c
}

// reasonAfter infers why a member changed or a role was granted, for an event that records no reason.
func (e event) reasonAfter(before, now diagnosis.Change, leaderEpoch fsm.Epoch) string {
	switch {
	case e.kind == "member.changed" && before.To == now.To:
		return "restarted, build " + e.Build
	case e.kind != "role.granted":
		return ""
	case before.Epoch < leaderEpoch:
		return "a new leader takes a new epoch for every role"
	case before.To == now.To:
		return "the owner renewed its epoch"
	}
	return "assigned by the leader"
}
