// This file records the progress of each node's Raft store in PostgreSQL, so that an outdated data directory is
// detected.

package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/fsm"
)

// NodeProgress is the position of a node's Raft store, as one of the node's processes reported it.
type NodeProgress struct {
	Incarnation string         `cbor:"1,keyasint"`
	Founded     fsm.Generation `cbor:"2,keyasint"` // the generation at which the node's Raft history began
	Boots       uint64         `cbor:"3,keyasint"`
	Term        uint64         `cbor:"4,keyasint"`
	Index       uint64         `cbor:"5,keyasint"`
}

// readProgressSQL reads a node's Raft progress (boot count, term and log index) as recorded in PostgreSQL. It also returns the newest generation
// in which any node's Raft log was created. From that, a node that was offline during a disaster recovery learns that one has happened.
const readProgressSQL = `
SELECT coalesce(incarnation, ''), newest, coalesce(boots, 0), coalesce(term, 0), coalesce(log_index, 0)
  FROM (SELECT coalesce(max(founded), 0) newest FROM coordination.node_progress) n
  LEFT JOIN coordination.node_progress ON node = $1 AND founded = newest`

const writeProgressSQL = `
INSERT INTO coordination.node_progress AS p (node, incarnation, founded, boots, term, log_index) VALUES ($1, $2, $3, $4, $5, $6)
    ON CONFLICT (node) DO UPDATE SET incarnation = $2, founded = $3, boots = $4, term = $5, log_index = $6
 WHERE (p.founded, p.boots, p.term, p.log_index) < ($3, $4, $5, $6)`

// NodeProgress reads the Raft position that PostgreSQL has recorded for a node, ignoring positions from before the last quorum
// recovery. It reads even from a server that the Store otherwise rejects, because the position there is at worst outdated.
func (s *Store) NodeProgress(ctx context.Context, node fsm.NodeID) (p NodeProgress, err error) {
	err = s.unchecked(ctx, writable, func(c *pgx.Conn) error {
		return c.QueryRow(ctx, readProgressSQL, node.String()).Scan(&p.Incarnation, &p.Founded, &p.Boots, &p.Term, &p.Index)
	})
	return p, err
}

// RecordProgress stores the position of a node's Raft store, but never lowers the stored one.
func (s *Store) RecordProgress(ctx context.Context, node fsm.NodeID, p NodeProgress) error {
	_, err := s.Exec(ctx, writeProgressSQL, node.String(), p.Incarnation, int64(p.Founded), int64(p.Boots), int64(p.Term), int64(p.Index))
	return err
}
