// This file defines the database interface of the gateway and the HTTP API.

package gateway

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Database runs the SQL for agents and runs that needs no leader fence. One batch is one implicit transaction and one
// round trip. Values read by its callbacks are valid only after Batch has returned nil.
type Database interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

// OrEmpty converts a nil slice to an empty one, for columns that must not be NULL.
func OrEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

// RowsAffected stores the number of rows that a statement changed in n.
func RowsAffected(n *int64) func(pgconn.CommandTag) error {
	return func(tag pgconn.CommandTag) error {
		*n = tag.RowsAffected()
		return nil
	}
}
