// This file describes how a server sorts text. An index on text works only on a server that sorts as its writer did.

package pglog

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Collation names the versions of a server's C library and ICU, with a digest of how its usual database sorts and
// folds some text. The digest tells apart libraries that report no version, such as musl. It is a stored format, and
// it is empty if it is unknown.
type Collation string

const collationSQL = `
WITH versions AS (
  SELECT DISTINCT collprovider::text || '=' || coalesce(pg_collation_actual_version(oid), '') AS version
    FROM pg_collation
   WHERE collnamespace = 'pg_catalog'::regnamespace AND (collprovider = 'c' OR collname = 'und-x-icu')
), words AS (
  SELECT chr(a) || chr(b) AS word FROM generate_series(32, 126) a, generate_series(32, 126) b
  UNION ALL SELECT chr(n) FROM generate_series(160, 12000) n WHERE getdatabaseencoding() = 'UTF8'
)
SELECT (SELECT string_agg(version, ' ' ORDER BY version COLLATE "C") FROM versions) || ' ' ||
       (SELECT encode(sha256(convert_to(string_agg(word || lower(word), '' ORDER BY word), 'UTF8')), 'hex') FROM words)`

// Collation returns how the server sorts text now.
func (s Server) Collation(ctx context.Context) (c Collation, err error) {
	err = s.session(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, collationSQL).Scan(&c) })
	return c, err
}
