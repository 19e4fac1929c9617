// This file opens sessions outside the pools, which LISTEN needs.

package store

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// Session opens a session on the direct DSN, bypassing any pooler, and checks it like a pooled session. The caller must
// close it.
func (s *Store) Session(ctx context.Context) (*pgx.Conn, error) {
	c, err := pgx.ConnectConfig(ctx, s.directConfig())
	if err != nil {
		return nil, explain(err)
	}
	if err := s.admitDirect(ctx, c); err != nil {
		_ = c.Close(ctx) // The error is ignored, because the session was never used.
		return nil, fmt.Errorf("open a session: %w", explain(err))
	}
	return c, nil
}
