// Package attempt keeps a file that kills a role's owner from killing each successor too.
//
// A role stores an attempt under its fence before it reads a user's file, and deletes it afterwards without the fence.
// So an attempt remains only if its process has ended meanwhile, and a lost role or a graceful stop leaves none.
// Attempts belong to the file's content, so that all builds or environments with that file share them.
package attempt

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	// limit is the number of remaining attempts from which a file is not read again.
	limit = 2
	// patience is how long a daemon that has not restarted is given to delete its attempt, before it counts as dead.
	patience = 30 * time.Second
	// deleteTimeout bounds one try to delete an attempt, and is the pause before the next. It delays a role's stop.
	deleteTimeout = time.Second
	// deleteTries covers an outage of PostgreSQL of at least an hour.
	deleteTries = 3600
)

// ErrFatalFile refuses a file that has been read twice by a process that then ended.
var ErrFatalFile = &access.Fault{
	Status: http.StatusUnprocessableEntity, Code: "FY-INPUT-003", Message: "daemons exited while reading this file",
	Hint: "see their logs for the cause, such as a lack of memory; any change to the file has it read again",
}

// Reader runs one role's reads of users' files in one process.
type Reader struct {
	store *store.Store
	view  func() cluster.View
	// turn admits one read at a time, so that a crash is not charged to other files. It also guards waiting.
	turn    chan struct{}
	waiting map[string]time.Time // when this process first waited for each attempt of another
}

// NewReader returns a reader, which the role's epochs in this process must share.
func NewReader(s *store.Store, view func() cluster.View) *Reader {
	return &Reader{store: s, view: view, turn: make(chan struct{}, 1), waiting: map[string]time.Time{}}
}

// remaining is an attempt of another process that has not been deleted.
type remaining struct{ ID, Node, Incarnation string }

const (
	remainingSQL = `
SELECT id, node, incarnation FROM forge.read_attempts WHERE role = $1 AND digest = $2 AND incarnation <> $3`
	insertSQL = `
INSERT INTO forge.read_attempts (role, digest, incarnation, node, id)
SELECT $1, $2, $3, $4, $5 WHERE (SELECT count(*) FROM (` + remainingSQL + `) r) < $6`
	deleteOwnSQL = `DELETE FROM forge.read_attempts WHERE id = $1`
	deleteAllSQL = `DELETE FROM forge.read_attempts WHERE role = $1 AND digest = $2`
)

// Do calls read, which must process the file's content without waiting for anything. It returns ErrFatalFile instead
// if two processes have ended in such a call. Any other error is temporary, and also means that read was not called.
func (r *Reader) Do(ctx context.Context, g cluster.RoleGuard, name string, content []byte, read func()) error {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	sum, id, process := sha256.Sum256(content), ulid.Make().String(), g.Incarnation().String()
	role, digest := int16(g.Role()), sum[:]
	withdraw := deletion{deleteOwnSQL, []any{id}}
	defer func() { r.delete(withdraw, deleteTries) }() // An insert that has reported an error may still have committed.
	var others []remaining
	err := r.store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Structs(b, &others, remainingSQL, role, digest, process)
		b.Queue(insertSQL, role, digest, process, g.Owner().String(), id, limit)
	})
	if err != nil {
		return fmt.Errorf("record the attempt to read %s: %w", name, err)
	} else if len(others) >= limit {
		return r.refuse(name, others)
	}
	read()
	withdraw = deletion{deleteAllSQL, []any{role, digest}} // The file is harmless, so earlier exits had other causes.
	return nil
}

// refuse returns ErrFatalFile if enough of the attempts' processes have ended, and otherwise a temporary error.
func (r *Reader) refuse(name string, others []remaining) error {
	view := r.view()
	var dead []string
	for _, a := range others {
		if r.waiting[a.ID].IsZero() {
			r.waiting[a.ID] = time.Now()
		}
		if daemon, replaced := a.daemon(view.Members); replaced || time.Since(r.waiting[a.ID]) >= patience {
			dead = append(dead, daemon)
		}
	}
	if len(dead) < limit {
		return fmt.Errorf("waiting to learn whether two daemons have exited while reading %s", name)
	}
	return ErrFatalFile.Because("two attempts to read %s ended with the exit of their daemon (%s, %s), "+
		"so it is not read again", name, dead[0], dead[1])
}

// daemon returns the name of the attempt's daemon, and whether that has been restarted or removed since.
func (a remaining) daemon(members []fsm.Member) (name string, replaced bool) {
	for _, m := range members {
		if m.Node.String() == a.Node {
			return m.Label(), m.Incarnation.String() != a.Incarnation
		}
	}
	return a.Node, true
}

type deletion struct {
	sql  string
	args []any
}

// delete runs a deletion. It retries from a timer, because the role may have to stop while PostgreSQL is unreachable.
func (r *Reader) delete(d deletion, tries int) {
	ctx, cancel := context.WithTimeout(context.Background(), deleteTimeout)
	defer cancel()
	if _, err := r.store.Exec(ctx, d.sql, d.args...); err != nil && tries > 1 {
		time.AfterFunc(deleteTimeout, func() { r.delete(d, tries-1) })
	}
}
