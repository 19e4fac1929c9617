// This file queries the audit log, and serves it over HTTP.

package audit

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

// Query selects entries. An empty field matches all entries.
type Query struct {
	Actor, Action, Target string // These match substrings.
	Since                 time.Time
	Before                int64 // If set, only entries with a Seq below Before match.
	Limit                 int
}

const matchingSQL = `
SELECT seq, at, actor, action, target, outcome, detail, node, epoch FROM coordination.audit
 WHERE seq < $1 AND at >= $2 AND strpos(actor, $3) > 0 AND strpos(action, $4) > 0 AND strpos(target, $5) > 0`

// byColumnSQL finds audit records by a substring of a column that has few distinct values. It does a skip scan over the column's index, and
// reads only the newest records for each matching value. BETWEEN is used instead of = to keep the planner from scanning the primary key.
const byColumnSQL = `
WITH RECURSIVE known (value) AS (
  SELECT min(%[1]s) FROM coordination.audit
  UNION ALL
  SELECT (SELECT min(%[1]s) FROM coordination.audit WHERE %[1]s > k.value) FROM known k WHERE k.value IS NOT NULL)
SELECT a.* FROM known k, LATERAL (` + matchingSQL + ` AND %[1]s BETWEEN k.value AND k.value ORDER BY %[1]s DESC, seq DESC LIMIT $6) a
 WHERE strpos(k.value, %[2]s) > 0`

func (q Query) sql() string {
	sql := matchingSQL
	switch {
	case !q.Since.IsZero() && time.Since(q.Since) < recent:
		sql = `SELECT * FROM (` + matchingSQL + ` ORDER BY at OFFSET 0) a`
	case q.Action != "":
		sql = fmt.Sprintf(byColumnSQL, `action COLLATE "C"`, "$4")
	case q.Actor != "":
		sql = fmt.Sprintf(byColumnSQL, `actor COLLATE "C"`, "$3")
	}
	return sql + ` ORDER BY seq DESC LIMIT $6`
}

// recent is the longest time range for which a query may scan all audit records through the time index, whatever its other filters are.
const recent = 32 * 24 * time.Hour

// List returns the audit entries that match a query. The first page begins with those that are still in this node's local file, waiting to be written to
// PostgreSQL.
func (l *Log) List(ctx context.Context, q Query) model.AuditList {
	list := model.AuditList{APIVersion: "forgeyard.dev/v1", Kind: "AuditList", Entries: []model.AuditEntry{}}
	if q.Before == 0 {
		q.Before = math.MaxInt64
		waiting, _, _ := l.pending() // The error is ignored, because Run reports an unreadable file.
		for _, e := range slices.Backward(waiting) {
			if len(list.Entries) < q.Limit && q.matches(e) {
				list.Entries = append(list.Entries, e)
			}
		}
	}
	stored, err := l.stored(ctx, q)
	if err != nil {
		list.Incomplete = "PostgreSQL did not answer, so only the entries queued on this node are shown: " + err.Error()
		return list
	}
	if len(stored) == q.Limit {
		list.Next = stored[len(stored)-1].Seq
	}
	list.Entries = append(list.Entries, stored...)
	return list
}

func (q Query) matches(e model.AuditEntry) bool {
	return !e.At.Before(q.Since) && strings.Contains(e.Actor, q.Actor) && strings.Contains(e.Action, q.Action) && strings.Contains(e.Target, q.Target)
}

func (l *Log) stored(ctx context.Context, q Query) (entries []model.AuditEntry, err error) {
	rows, err := l.cfg.Store.Query(ctx, q.sql(), q.Before, q.Since, clip(q.Actor), clip(q.Action), clip(q.Target), q.Limit)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var e model.AuditEntry
		if err := rows.Scan(&e.Seq, &e.At, &e.Actor, &e.Action, &e.Target, &e.Outcome, &e.Detail, &e.Node, &e.Epoch); err != nil {
			return nil, err
		}
		e.At = e.At.UTC()
		entries = append(entries, e)
	}
	return entries, rows.Err()
}

// These describe the routes' parameters in the API reference.
var (
	actorParameter     = access.Query[string]("actor", "Only the actions of this caller.")
	actionParameter    = access.Query[string]("action", "Only this action.")
	actTargetParameter = access.Query[string]("target", "Only actions on this target.")
	sinceParameter     = access.Query[time.Time]("since", "Nothing older than this.")
	beforeParameter    = access.Query[int64]("before", "The field next of the previous page.")
	limitParameter     = access.Query[int]("limit", "The most rows to return.")
)

// Routes returns GET /v1/cluster/audit, which takes actor, action, target, since, before and limit.
func (l *Log) Routes() []access.Route {
	return []access.Route{{
		Doc: &access.Doc{
			Summary: "Administrative actions, newest first", Response: access.JSONOf[model.AuditList](),
			Parameters: []access.Parameter{actorParameter, actionParameter, actTargetParameter, sinceParameter, beforeParameter, limitParameter},
		},
		Method: http.MethodGet, Pattern: "/v1/cluster/audit", Permission: access.ClusterRead, Handler: http.HandlerFunc(l.serve),
	}}
}

// listTimeout makes a list request return quickly even if PostgreSQL hangs.
const listTimeout = 1500 * time.Millisecond

func (l *Log) serve(w http.ResponseWriter, r *http.Request) {
	values := r.URL.Query()
	q := Query{Actor: values.Get("actor"), Action: values.Get("action"), Target: values.Get("target")}
	before, err := access.QueryInt(values, "before", 0, math.MaxInt)
	q.Before = int64(before)
	if err == nil {
		q.Limit, err = access.QueryInt(values, "limit", 50, 1000)
	}
	if err == nil {
		q.Since, err = access.QueryTime(values, "since")
	}
	if err != nil {
		access.WriteError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
	defer cancel()
	list := l.List(ctx, q)
	for i, e := range list.Entries {
		list.Entries[i].Detail = detailFor(access.CallerOf(ctx), e)
	}
	access.WriteJSON(w, http.StatusOK, list)
}

// detailFor returns the detail of an entry as a caller may see it. A detail about an environment may have a command line with a password,
// so it needs the permission that shows the environment's commands.
func detailFor(caller access.Caller, e model.AuditEntry) string {
	environment, ok := environmentOf(e.Target)
	if !ok || e.Detail == "" || caller.MayOn(access.EnvRead, environment) {
		return e.Detail
	}
	return fmt.Sprintf("hidden without the permission %s:%s", access.EnvRead, environment)
}

// environmentOf returns the environment that an entry's target names. The target of a request that was refused early is its path.
func environmentOf(target string) (string, bool) {
	for _, prefix := range []string{"environment/", "/v1/environments/"} {
		if rest, ok := strings.CutPrefix(target, prefix); ok {
			parts := strings.SplitN(rest, "/", 3)
			return strings.Join(parts[:min(len(parts), 2)], "/"), true
		}
	}
	return "", false
}
