// This file sends a batch of statements after the settings and checks that begin each transaction.
// It retries once if a schema change has invalidated a prepared statement.

package store

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// stalePlan reports whether err means that the result columns of a prepared statement have changed type.
func stalePlan(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "0A000" && pg.Routine == "RevalidateCachedQuery"
}

var (
	writeWord = regexp.MustCompile(`(?i)\b(insert|update|delete|merge|call)\b`)
	writing   sync.Map // Caches, by SQL text, whether a statement may write. The texts are constants, so the cache stays small.
)

// writes guesses from an SQL statement's keywords whether the statement modifies the database. It cannot see writes
// inside SQL functions. The commit witness can detect the loss of such a write only after its next periodic probe.
func writes(sql string) bool {
	if known, ok := writing.Load(sql); ok {
		return known.(bool)
	}
	found := writeWord.MatchString(sql)
	writing.Store(sql, found)
	return found
}

func anyWrites(list []*pgx.QueuedQuery) bool {
	return slices.ContainsFunc(list, func(q *pgx.QueuedQuery) bool { return writes(q.SQL) })
}

// sendBatch runs a batch on a connection of p as one transaction.
//
// If a schema change has invalidated a prepared statement, the transaction rolls back and is sent once more. Callbacks
// that have already run are not run again. That is correct only if their statements were reads, because a repeated write
// could return different results. Otherwise the caller gets a retryable error.
func (s *Store) sendBatch(ctx context.Context, p *pgxpool.Pool, c *pgx.Conn, b *pgx.Batch) error {
	answered := 0 // answered counts the leading statements of the batch whose callbacks must not run again on a retry.
	attempt := func() error {
		out := &pgx.Batch{QueuedQueries: s.preamble(p)}
		for i, q := range b.QueuedQueries {
			next := out.Queue(q.SQL, q.Arguments...)
			if q.Fn != nil && i >= answered {
				next.Fn = func(results pgx.BatchResults) error {
					err := q.Fn(results)
					if err == nil {
						answered = i + 1
					}
					return err
				}
			}
		}
		return send(ctx, c, out)
	}
	err := attempt()
	if stalePlan(err) && c.DeallocateAll(ctx) == nil && !anyWrites(b.QueuedQueries[:answered]) {
		err = attempt()
	}
	if err == nil && anyWrites(b.QueuedQueries) {
		s.committed()
	}
	return err
}
