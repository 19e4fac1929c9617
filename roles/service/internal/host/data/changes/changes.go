// Package changes finds the commits that have deleted or overwritten rows of an environment's PostgreSQL.
//
// This file reads them from the WAL that the host has stored.
package changes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// catchUpLimit is how long a search waits for the bucket to have the last commits.
const catchUpLimit = 10 * time.Second

// Find answers a request from the present history of a WAL.
func Find(ctx context.Context, wal *backup.WAL, r model.ChangesRequest) (list model.ChangeList, err error) {
	search := pglog.Search{Since: r.Since, Until: cmp.Or(r.Until, time.Now().Add(catchUpLimit))}
	if r.Commit != "" {
		if search.Commit, err = pglogrepl.ParseLSN(r.Commit); err != nil || search.Commit == 0 {
			return list, fmt.Errorf("%.40q is not a commit like 0/4A062E8", r.Commit)
		}
	}
	store, history, err := wal.Stored(ctx)
	if err != nil {
		return list, err
	}
	if shipment, err := wal.Running(); err == nil {
		catchUp, cancel := context.WithTimeout(ctx, catchUpLimit)
		defer cancel()
		_, _ = backup.Mark(catchUp, shipment, "") // The list says where the stored WAL ends.
	}
	relations := wal.LearnRelations(ctx)
	ranking := newRanking(history.ID, relations, r.Table)
	if r.Table != "" && !ranking.hasTable() {
		return list, fmt.Errorf("no database has had a table %.80q; write its schema too, unless that is public",
			r.Table)
	}
	searched, err := pglog.ReadCommits(ctx, store, history, search, ranking.add)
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
