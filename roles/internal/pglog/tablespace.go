// This file lists the tablespaces of a server.

package pglog

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Tablespace is a folder with files of a server, apart from its data directory.
type Tablespace struct {
	Name, Folder string
	HasTables    bool // false if it is empty, or meant for temporary files
}

// Tablespaces returns those of the server.
func (s Server) Tablespaces(ctx context.Context) (all []Tablespace, err error) {
	const tablespacesSQL = `
SELECT spcname::text, folder,
       EXISTS (SELECT pg_tablespace_databases(oid)) AND strpos(current_setting('temp_tablespaces'), spcname) = 0
  FROM pg_tablespace, pg_tablespace_location(oid) folder WHERE starts_with(folder, '/')`
	err = s.InTemplate().session(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, tablespacesSQL) // CollectRows returns the error.
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Tablespace])
		return err
	})
	return all, err
}
