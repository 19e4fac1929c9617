// Package changes finds the commits that have deleted or overwritten rows of an environment's PostgreSQL.
//
// This file answers a search.
package changes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func parseCommit(text string) (pglog.Position, error) {
	p, err := pglogrepl.ParseLSN(text)
	if err != nil || p == 0 {
		return 0, fmt.Errorf("%.40q is not a commit like 0/4A062E8", text)
	}
	return p, nil
}

// Source is a PostgreSQL with the present history of its stored WAL.
type Source interface {
	// Live returns the running server.
	Live() (pglog.Server, error)
	// History returns the id by which an environment can restore a position, or "".
	History() string
	// Point returns the present moment once the bucket has it.
	Point(context.Context) (restorepoint.Moment, error)
	// Relations returns the known ones from old to new.
	Relations(context.Context) []pglog.Relation
	Commits(context.Context, pglog.Search, func(pglog.Commit)) (pglog.Searched, error)
	Tuples(context.Context, []pglog.Position) ([]pglog.Commit, error)
	// Visit calls `use` with a server that has replayed the WAL up to a position.
	Visit(ctx context.Context, at restorepoint.Moment, use func(pglog.Server) error) error
}

// Find answers a request.
func Find(ctx context.Context, source Source, r model.ChangesRequest) (list model.ChangeList, err error) {
	search := pglog.Search{Since: r.Since, Until: cmp.Or(r.Until, time.Now().Add(time.Minute))}
	if r.Commit != "" {
		if search.Commit, err = parseCommit(r.Commit); err != nil {
			return list, err
		}
	}
	_, _ = source.Point(ctx) // The list says where the stored WAL ends.
	ranking := newRanking(source.History(), source.Relations(ctx), r.Table)
	if r.Table != "" && !ranking.hasTable() {
		return list, fmt.Errorf("no database has had a table %.80q; write its schema too, unless that is public",
			r.Table)
	}
	searched, err := source.Commits(ctx, search, ranking.add)
	if err != nil {
		return list, err
	}
	list = ranking.list()
	if r.Commit != "" && len(list.Commits) == 0 {
		return list, fmt.Errorf("the stored WAL has no commit %s that has deleted or overwritten rows", search.Commit)
	}
	list.From, list.To, list.HasGap = searched.From, searched.To, searched.HasGap
	if r.Since.After(list.From) {
		list.From = r.Since
	}
	if search.Until.Before(list.To) {
		list.To = search.Until
	}
	return list, nil
}
