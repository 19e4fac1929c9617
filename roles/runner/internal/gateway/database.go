// This file defines the database interface of the gateway and the HTTP API.

package gateway

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Database runs statements about agents and runs without a fence check, so any daemon may use it. A batch is one
// implicit transaction and one round trip. The values that a batch's callbacks read are valid only if Batch returns nil.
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
