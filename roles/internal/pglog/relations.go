// This file names the files of a server, which is all that its WAL knows of a table.

package pglog

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Relation says whose storage a file is. It is a stored format.
type Relation struct {
	File
	OID uint32 `json:"oid"`
	// Table is "" for an index, a TOAST table, a catalog and the like. It has its schema unless that is public, and
	// DatabaseName tells its database.
	Table        string `json:"table,omitempty"`
	DatabaseName string `json:"database_name,omitempty"`
}

// ClassOID is that of the catalog pg_class, which has a row for each relation.
const ClassOID = 1259

// Relations returns those that have storage now. Of a shared server, it reads only the usual database.
func (s Server) Relations(ctx context.Context) (all []Relation, err error) {
	const relationsSQL = `
SELECT d.oid, pg_relation_filenode(c.oid), c.oid,
       CASE WHEN relkind <> 'r' OR nspname ~ '^(pg_|information_schema$)' THEN ''
            WHEN nspname = 'public' THEN quote_ident(relname) ELSE format('%I.%I', nspname, relname) END,
       CASE WHEN relkind = 'r' THEN datname::text ELSE '' END
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_database d ON datname = current_database()
 WHERE pg_relation_filenode(c.oid) IS NOT NULL AND NOT relisshared AND relpersistence <> 't'`
	databases := []string{s.Config.Database}
	if !s.Shared {
		databases, err = s.InTemplate().column(ctx, databasesSQL)
	}
	for i := 0; i < len(databases) && err == nil; i++ {
		err = s.in(databases[i]).session(ctx, func(conn *pgx.Conn) error {
			rows, _ := conn.Query(ctx, relationsSQL) // AppendRows returns the error.
			all, err = pgx.AppendRows(all, rows, pgx.RowToStructByPos[Relation])
			return err
		})
	}
	return all, err
}
