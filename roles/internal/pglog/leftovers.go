// This file ends what a replayed server would go on with: transactions that nobody will finish, and subscriptions whose
// publishers have moved on.

package pglog

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// leftover is a prepared transaction or an enabled subscription.
type leftover struct {
	Database, Name string
	Statement      string // ends it
	IsPrepared     bool
}

func (s Server) endLeftovers(ctx context.Context) (all []leftover, err error) {
	const leftoversSQL = `
SELECT database::text, gid, format('ROLLBACK PREPARED %L', gid), true FROM pg_prepared_xacts
 UNION ALL
SELECT datname::text, subname::text, format('ALTER SUBSCRIPTION %I DISABLE', subname), false
  FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE subenabled
 ORDER BY 4 DESC, 1, 2`
	err = s.session(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, leftoversSQL) // CollectRows returns the error.
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[leftover])
		return err
	})
	for _, l := range all {
		err := s.in(l.Database).session(ctx, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, l.Statement)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s has failed in the database %s: %w", l.Statement, l.Database, err)
		}
	}
	return all, err
}

// Warnings names what the replay has ended in a database, or in all if that is "".
func (r Replay) Warnings(database string) (warnings []string) {
	names := map[bool][]string{}
	for _, l := range r.leftovers {
		if database == "" || l.Database == database {
			names[l.IsPrepared] = append(names[l.IsPrepared], fmt.Sprintf("%q in %s", l.Name, l.Database))
		}
	}
	if found := names[true]; len(found) > 0 {
		warnings = append(warnings, "these prepared transactions were open then, and are rolled back: "+Some(found))
	}
	if found := names[false]; len(found) > 0 {
		warnings = append(warnings, "these subscriptions are disabled, because their publishers have moved on; "+
			"ALTER SUBSCRIPTION … ENABLE resumes one without the changes in between: "+Some(found))
	}
	return warnings
}

// Some lists the first few of some names.
func Some(names []string) string {
	const most = 5
	if len(names) > most {
		return strings.Join(names[:most], ", ") + " and others"
	}
	return strings.Join(names, ", ")
}
