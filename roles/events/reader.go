// This file implements Reader, which pages through the outbox in an order that is the same for every reader.

package events

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Database is the part of roles/store that the reader needs. Each batch runs as one implicit
// transaction. Rows read by a batch's callbacks are valid only if Batch returns nil.
type Database interface {
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

// Event is a row of the outbox, the table in which transactions record what they have changed.
type Event struct {
	Cursor Cursor
	At     time.Time
	Kind   string // such as "job.leased"
	Run    string // "" if the event is not about a run
	Job    string
	Data   json.RawMessage
}

// Page is one page of events that were read from the outbox table.
type Page struct {
	Events []Event
	Next   Cursor // the cursor from which to continue; it also skips the events that the filter left out
	More   bool   // true if the page is full, or if open transactions may still add events
	Gap    bool   // Gap is true if the events after the cursor were pruned, or if the cursor is invalid after a database restore. Events is then empty.
}

// readSQL reads events from the outbox after a cursor. It stops before the oldest transaction that is still running in
// this database. Otherwise that transaction could later commit events behind the cursor, and the reader would miss them.
const readSQL = `
SELECT o.xid::text::bigint, o.seq, o.at, o.kind, coalesce(o.run_id, ''), coalesce(o.job_id, ''), o.data
  FROM forge.outbox o
 WHERE (o.xid, o.seq) > ($1::text::xid8, $2::bigint) AND o.xid < (SELECT forge.outbox_horizon())`

// Reading all events and reading one run's events use separate statements, so that each gets its own query plan. The second uses the index on run_id.
const (
	readAllSQL = readSQL + ` ORDER BY o.xid, o.seq LIMIT $3`
	readRunSQL = readSQL + ` AND o.run_id = $4 ORDER BY o.xid, o.seq LIMIT $3`
)

// topSQL selects the highest transaction id of any event in the outbox table, including deleted events.
const topSQL = `greatest((SELECT xid FROM forge.outbox_floor), (SELECT xid FROM forge.outbox ORDER BY xid DESC LIMIT 1))`

// headSQL selects the head, the newest position that a reader may use. It lies below every running transaction. It never lies above the newest event, because
// after a crash PostgreSQL reuses the transaction ids after the last commit on its disk, and a cursor beyond them would skip their events.
//
// The cluster's generation is mixed into the cursor's timeline, so that a cursor from before a restore gets a "resync" event.
const headSQL = `
SELECT coordination.system_identifier(),
       coordination.timeline() + coalesce((SELECT (generation - 1) % 32768 FROM coordination.cluster), 0)::int * 65536,
       least(h.xid::text::bigint - 1, ` + topSQL + `::text::bigint), EXISTS (SELECT FROM forge.outbox o WHERE o.xid >= h.xid)
  FROM (SELECT forge.outbox_horizon() AS xid OFFSET 0) h`

// floorSQL selects the position up to which events may have been pruned. It also reports whether the events were restored
// from another PostgreSQL server. It recognises that by a stored transaction id that this server has not reached yet.
const floorSQL = `
SELECT f.xid::text::bigint, f.seq, ` + topSQL + ` >= pg_snapshot_xmax(pg_current_snapshot()) FROM forge.outbox_floor f`

// ErrRestored (FY-EVENT-003) means that the event table was restored from another PostgreSQL server, and holds transaction IDs that
// this server has not reached. Head, Floor and Read return it instead of waiting, possibly forever, for the server to reach those IDs.
var ErrRestored = &access.Fault{
	Status: http.StatusConflict, Code: "FY-EVENT-003", Message: "the events were restored from another PostgreSQL server and cannot be ordered on this one",
	Hint: "renumber them: forgeyard cluster recover database",
}

// place describes the range of events in the outbox that can be read now.
type place struct {
	head    Cursor // the newest readable position; no more events can appear before it
	floor   Cursor // the events up to this position may have been pruned
	pending bool   // whether events beyond head exist, but are not readable yet
	foreign bool   // foreign is true if an event or the cursor `floor` has a transaction id from this server's future, as after a database restore.
}

func queueHead(b *pgx.Batch, p *place) {
	b.Queue(headSQL).QueryRow(func(row pgx.Row) error {
		p.head.Seq = math.MaxInt64
		return row.Scan(&p.head.System, &p.head.Timeline, &p.head.XID, &p.pending)
	})
}

// queueFloor adds a query to b that sets p.floor, the cursor just before the oldest event still stored. Call queueHead first.
func queueFloor(b *pgx.Batch, p *place) {
	b.Queue(floorSQL).QueryRow(func(row pgx.Row) error {
		var xid int64
		err := row.Scan(&xid, &p.floor.Seq, &p.foreign)
		p.floor.System, p.floor.Timeline, p.floor.XID = p.head.System, p.head.Timeline, uint64(xid)
		return err
	})
}

// Head returns the cursor for a reader that wants only future events.
func Head(ctx context.Context, db Database) (Cursor, error) {
	p, err := where(ctx, db)
	return p.head, err
}

// Floor returns the cursor for a reader that wants all retained events.
func Floor(ctx context.Context, db Database) (Cursor, error) {
	p, err := where(ctx, db)
	return p.floor, err
}

func where(ctx context.Context, db Database) (place, error) {
	var p place
	err := db.Batch(ctx, func(b *pgx.Batch) {
		queueHead(b, &p)
		queueFloor(b, &p)
	})
	if err != nil {
		return place{}, fmt.Errorf("read the outbox: %w", err)
	}
	if p.foreign {
		return place{}, ErrRestored
	}
	return p, nil
}

const newestSQL = `
SELECT e.xid::text::bigint, e.seq FROM (
            SELECT xid, seq FROM forge.outbox_floor
  UNION ALL (SELECT xid, seq FROM forge.outbox WHERE $1 = '' ORDER BY xid DESC, seq DESC LIMIT 1)
  UNION ALL (SELECT xid, seq FROM forge.outbox WHERE run_id = $1 ORDER BY xid DESC, seq DESC LIMIT 1)) e
 ORDER BY e.xid DESC, e.seq DESC LIMIT 1`

// newest returns the cursor of a run's last committed event, or of the last event overall if run is "". That event may not be readable
// yet, because an open transaction can hold events back. The cursor lacks System and Timeline, so use it only for comparisons.
func newest(ctx context.Context, db Database, run string) (c Cursor, err error) {
	err = db.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(newestSQL, run).QueryRow(func(row pgx.Row) error { return row.Scan(&c.XID, &c.Seq) })
	})
	if err != nil {
		return Cursor{}, fmt.Errorf("read the outbox: %w", err)
	}
	return c, nil
}

// Read returns at most limit events after a cursor. If run is not "", it returns only that run's events. The order
// of its queries matters. It reads the newest readable position before the events, so that a concurrent insert is
// left for the next call. It reads the pruning position after them, so that concurrent pruning is reported as a gap.
func Read(ctx context.Context, db Database, after Cursor, run string, limit int) (Page, error) {
	var at place
	var found []Event
	sql, args := readAllSQL, []any{fmt.Sprint(after.XID), after.Seq, limit}
	if run != "" {
		sql, args = readRunSQL, append(args, run)
	}
	err := db.Batch(ctx, func(b *pgx.Batch) {
		queueHead(b, &at)
		b.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
			found, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (e Event, err error) {
				var xid int64
				err = row.Scan(&xid, &e.Cursor.Seq, &e.At, &e.Kind, &e.Run, &e.Job, &e.Data)
				e.Cursor.XID = uint64(xid)
				return e, err
			})
			return err
		})
		queueFloor(b, &at)
	})
	if err != nil {
		return Page{}, fmt.Errorf("read the outbox: %w", err)
	}
	switch {
	case at.foreign:
		return Page{}, ErrRestored
	case !after.follows(at.head), after.before(at.floor) && !at.head.before(at.floor):
		return Page{Next: at.head, Gap: true}, nil
	case after.before(at.floor):
		// Do not report the gap yet. After a gap the reader resumes at at.head. That position is still before
		// at.floor, so the reader would get the same gap again.
		return Page{Next: after, More: true}, nil
	}
	for i := range found {
		found[i].Cursor.System, found[i].Cursor.Timeline = at.head.System, at.head.Timeline
	}
	page := Page{Events: found, Next: after, More: at.pending}
	if len(found) > 0 {
		page.Next = found[len(found)-1].Cursor
	}
	if len(found) == limit {
		page.More = true
	} else if page.Next.before(at.head) {
		page.Next = at.head
	}
	return page, nil
}
