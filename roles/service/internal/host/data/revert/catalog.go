// This file reads the tables of a database, and the constraints that a revert must check itself.

package revert

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

// settingsSQL makes the text of a value exact, and the same on each server.
const settingsSQL = `SET extra_float_digits = 3; SET IntervalStyle = postgres; SET bytea_output = hex;
SET lc_monetary = 'C'; SET xmloption = content; SET row_security = off; SET search_path = pg_catalog, public`

// table is a relation with storage, or a partitioned table. All names are quoted.
type table struct {
	OID, File uint32
	Name      string // as a query names only its own rows, or all of its partitions
	Shown     string
	// Target is the table through which its rows are written: itself, or the partitioned one with its primary key.
	// It is 0 for anything but a user's table.
	Target uint32
	// Columns has their names, and Shape their definitions. Written leaves out the generated ones.
	Columns, Written, Key []string
	Shape                 string
	Obstacle              string // what keeps a revert from writing to it, or ""
}

type catalog struct {
	byOID, byFile map[uint32]*table
}

const catalogSQL = `
SELECT c.oid, coalesce(pg_relation_filenode(c.oid), 0),
       format('%s%I.%I', CASE relkind WHEN 'r' THEN 'ONLY ' END, nspname, relname),
       concat(nullif(quote_ident(nspname), 'public') || '.', quote_ident(relname)),
       CASE WHEN is_users THEN coalesce((SELECT conrelid FROM pg_constraint
                                          WHERE conrelid = pg_partition_root(c.oid) AND contype = 'p'), c.oid)
            ELSE 0 END,
       a.names, a.written,
       (SELECT array_agg(quote_ident(attname) ORDER BY attnum) FROM pg_constraint JOIN pg_attribute
            ON attrelid = conrelid AND attnum = ANY (conkey) WHERE is_users AND conrelid = c.oid AND contype = 'p'),
       coalesce(a.shape, ''),
       concat((SELECT 'its trigger ' || min(tgname::text) || ' cannot be kept from firing' FROM pg_trigger
                WHERE is_users AND tgrelid = c.oid AND tgenabled IN ('A', 'R')),
              (SELECT 'its deferrable exclusion ' || min(conname::text) || ' cannot be checked' FROM pg_constraint
                WHERE is_users AND conrelid = c.oid AND contype = 'x' AND condeferrable))
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
       CAST(relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$)' AS bool) is_users,
       LATERAL (SELECT array_agg(quote_ident(attname) ORDER BY attnum) names,
                       array_agg(quote_ident(attname) ORDER BY attnum) FILTER (WHERE attgenerated = '') written,
                       string_agg(concat_ws(' ', attname, atttypid, atttypmod, attgenerated), ',' ORDER BY attnum) shape
                  FROM pg_attribute WHERE is_users AND attrelid = c.oid AND attnum > 0 AND NOT attisdropped) a
 WHERE relkind IN ('r', 'p', 't', 'm')`

// readCatalog also prepares the session.
func readCatalog(ctx context.Context, conn *pgx.Conn) (catalog, error) {
	c := catalog{map[uint32]*table{}, map[uint32]*table{}}
	if _, err := conn.Exec(ctx, settingsSQL); err != nil {
		return c, err
	}
	rows, _ := conn.Query(ctx, catalogSQL) // CollectRows returns the error.
	all, err := pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[table])
	for _, t := range all {
		if c.byOID[t.OID] = t; t.File != 0 {
			c.byFile[t.File] = t
		}
	}
	return c, err
}

// with returns a function that finds the table of a file in either catalog, or else returns nil.
func (c catalog) with(other catalog) func(pglog.File) *table {
	return func(f pglog.File) *table {
		if f.Database == 0 {
			return new(table)
		}
		if t := c.byFile[f.Number]; t != nil {
			return t
		}
		return other.byFile[f.Number]
	}
}

// constraint is a foreign key, or a deferrable unique one. Triggers enforce both, and a revert fires none.
type constraint struct {
	Name           string
	Table, Parent  uint32 // Parent is 0 for a unique constraint
	Columns, Keys  []string
	NullsAreUnique bool
}

const constraintsSQL = `
SELECT conname::text, conrelid, confrelid,
       ARRAY(SELECT quote_ident(attname) FROM unnest(conkey) WITH ORDINALITY k (number, n)
               JOIN pg_attribute ON (attrelid, attnum) = (conrelid, number) ORDER BY n),
       ARRAY(SELECT quote_ident(attname) FROM unnest(confkey) WITH ORDINALITY k (number, n)
               JOIN pg_attribute ON (attrelid, attnum) = (confrelid, number) ORDER BY n),
       pg_get_constraintdef(oid) LIKE 'UNIQUE NULLS NOT DISTINCT%'
  FROM pg_constraint
 WHERE conparentid = 0 AND (contype = 'f' AND convalidated OR contype IN ('p', 'u') AND condeferrable) ORDER BY 1`

func readConstraints(ctx context.Context, conn *pgx.Conn) ([]constraint, error) {
	rows, _ := conn.Query(ctx, constraintsSQL) // CollectRows returns the error.
	return pgx.CollectRows(rows, pgx.RowToStructByPos[constraint])
}
