// This file tests which commits a list shows, and in which order.

package changes

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These are the numbers of files.
const (
	class = 1259
	toast = 20000 + iota
	sessions
	customers
	orders
	oldLogs
	logs
	notes
)

func file(number uint32) pglog.File { return pglog.File{Database: 5, Number: number} }

func relation(number, oid uint32, table string) pglog.Relation {
	return pglog.Relation{File: file(number), OID: oid, Table: table, DatabaseName: "shop"}
}

var known = []pglog.Relation{
	relation(oldLogs, 7, "logs"), relation(notes, 8, "notes"), relation(class, pglog.ClassOID, ""),
	relation(toast, 9, ""), relation(sessions, 10, "sessions"), relation(customers, 11, `crm."Customers"`),
	relation(orders, 12, "orders"), relation(logs, 7, "logs"),
}

type rows map[uint32]int64

// day is a ranking that has seen a day of expiring sessions.
type day struct {
	*ranking
	position pglog.Position
}

func newDay(table string) *day {
	d := &day{ranking: newRanking("history", known, table)}
	for i := range int64(1000) {
		d.commit(pglog.Delete, rows{sessions: 1 + i%200})
	}
	return d
}

func (d *day) commit(operation pglog.Operation, changed rows, deleted ...uint32) {
	d.position++
	c := pglog.Commit{Start: d.position, Time: time.Unix(int64(d.position), 0), Rows: map[pglog.Change]int64{}}
	for number, n := range changed {
		c.Rows[pglog.Change{File: file(number), Operation: operation}] = n
	}
	for _, number := range deleted {
		c.Deleted = append(c.Deleted, file(number))
	}
	d.add(c)
}

func texts(list model.ChangeList) (all []string) {
	for _, c := range list.Commits {
		all = append(all, fmt.Sprint(c.Changes))
	}
	return all
}

func TestMistakeComesBeforeLargerRoutineCommits(t *testing.T) {
	d := newDay("")
	d.commit(pglog.Delete, rows{customers: 1, orders: 39, toast: 500, 2619: 80})
	d.commit(pglog.Insert, rows{orders: 9000})
	d.commit(pglog.Update, rows{orders: 2, 30000: 1})
	list := d.list()
	require.Equal(t, []string{
		`[{shop crm."Customers" deleted 1} {shop orders deleted 39}]`,
		`[{shop file 30000 updated 1} {shop orders updated 2}]`,
	}, texts(list))
	require.Equal(t, "19700101T001640.999999Z-history-3e9", list.Commits[0].Before)
	require.Equal(t, "[{1000 [{shop sessions deleted 100500}]}]", fmt.Sprint(list.Routine))
}

func TestCommitThatIsFarLargerThanItsKindIsListed(t *testing.T) {
	d := newDay("")
	d.commit(pglog.Delete, rows{sessions: 5000})
	d.commit(pglog.Delete, rows{sessions: 900000})
	list := d.list()
	require.Equal(t, []string{"[{shop sessions deleted 900000}]", "[{shop sessions deleted 5000}]"}, texts(list))
	require.Equal(t, "[{1000 [{shop sessions deleted 100500}]}]", fmt.Sprint(list.Routine))
}

func TestEmptiedTablesComeFirst(t *testing.T) {
	d := newDay("")
	d.commit(pglog.Update, rows{class: 2}, oldLogs, toast)
	d.commit(pglog.Delete, rows{class: 2}, notes)
	d.commit(pglog.Delete, rows{class: 1}, oldLogs)
	d.commit(pglog.Delete, rows{orders: 5000})
	require.Equal(t, []string{
		"[{shop notes dropped 0}]", "[{shop logs truncated 0}]", "[{shop orders deleted 5000}]",
		"[{shop logs rewritten 0}]",
	}, texts(d.list()))
}

func TestNamedTableIsNotSummedUp(t *testing.T) {
	d := newDay("public.Sessions")
	d.commit(pglog.Delete, rows{orders: 5000})
	list := d.list()
	require.Len(t, list.Commits, maxListed)
	require.Equal(t, "[{shop sessions deleted 200}]", texts(list)[0])
	require.Equal(t, 1000-maxListed, list.More)
	require.True(t, newRanking("", known, "crm.customers").hasTable())
	require.False(t, newRanking("", known, "customer").hasTable())
}
