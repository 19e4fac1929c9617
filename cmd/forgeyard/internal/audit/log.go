// Package audit records and lists administrative actions. It writes them to PostgreSQL, and holds them in an fsynced
// local file while PostgreSQL is unavailable.
package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/visitor"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	writeTimeout = 700 * time.Millisecond // This is short, so that an audited action does not wait long for a hung database.
	retryEvery   = 2 * time.Second
	maxText      = 1024     // the maximum size of each text field of a record, in bytes
	maxPending   = 64 << 20 // the maximum size of the local file, in bytes
)

// Config configures a Log.
type Config struct {
	Store  *store.Store                   // nil in an offline command, whose records stay in the local file until the daemon next starts
	Dir    string                         // Dir is the directory of the local file.
	Signer func() (fsm.NodeID, fsm.Epoch) // Signer supplies the node and epoch for records that name no node.
	Now    func() time.Time
	Logger *slog.Logger
}

// Log implements cluster.Audit. Call Run, so that pending records reach PostgreSQL.
type Log struct {
	cfg     Config
	file    string
	mu      sync.Mutex    // guards the file
	waiting chan struct{} // signalled when a record is added to the local file
}

// New makes a Log.
func New(cfg Config) *Log {
	return &Log{cfg: cfg, file: filepath.Join(cfg.Dir, "audit-pending.jsonl"), waiting: make(chan struct{}, 1)}
}

// Record stores a record durably, in PostgreSQL or else in the local file.
func (l *Log) Record(ctx context.Context, r cluster.AuditRecord) error {
	if r.Node.IsZero() {
		r.Node, r.Epoch = l.cfg.Signer()
	}
	e := model.AuditEntry{
		At: l.cfg.Now().UTC().Truncate(time.Microsecond), Actor: clip(r.Actor), Action: clip(r.Action), Target: clip(r.Target),
		Outcome: clip(r.Outcome), Detail: withVisitor(ctx, r.Detail), Node: r.Node.String(), Epoch: r.Epoch,
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if l.cfg.Store != nil && l.insert(ctx, insertSQL, e) == nil {
		return nil
	}
	if err := l.spool(e); err != nil {
		return fmt.Errorf("audit: the record could be written neither to PostgreSQL nor to the local file: %w", err)
	}
	select {
	case l.waiting <- struct{}{}:
	default:
	}
	return nil
}

// withVisitor returns the detail text of an audit record. If the caller came through the console's public domain, it appends the caller's address.
func withVisitor(ctx context.Context, detail string) string {
	address := visitor.Of(ctx)
	if !address.IsValid() {
		return clip(detail)
	}
	suffix := "; from " + address.String()
	return strings.TrimPrefix(clipTo(detail, maxText-len(suffix))+suffix, "; ")
}

// clip truncates and sanitizes text for PostgreSQL, so that no input can keep an action out of the audit log.
func clip(s string) string { return clipTo(s, maxText) }

func clipTo(s string, size int) string {
	const cut = "…"
	if text := store.Text(s, size+len(cut)); len(text) <= size {
		return text
	}
	return store.Text(s, size-len(cut)) + cut
}

const insertSQL = `
INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
SELECT $1::timestamptz, $2::text, $3::text, $4::text, $5::text, $6::text, $7::text, $8::bigint`

// insertOnceSQL inserts a record from the local file unless it is already stored. That can happen if its first write timed
// out after committing, or if the node died before it emptied the file.
const insertOnceSQL = insertSQL + `
 WHERE NOT EXISTS (SELECT FROM coordination.audit WHERE (at, actor, action, target, outcome, detail, node) = ($1, $2, $3, $4, $5, $6, $7))`

func (l *Log) insert(ctx context.Context, sql string, e model.AuditEntry) error {
	_, err := l.cfg.Store.Exec(ctx, sql, e.At, e.Actor, e.Action, e.Target, e.Outcome, e.Detail, e.Node, int64(e.Epoch))
	return err
}

func (l *Log) spool(e model.AuditEntry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := os.Stat(l.file); err == nil && info.Size() > maxPending {
		return fmt.Errorf("the file of pending audit records, %s, is larger than %d bytes", l.file, maxPending)
	}
	f, err := os.OpenFile(l.file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	// The leading newline terminates any partial line that a crash has left.
	_, err = fmt.Fprintf(f, "\n%s\n", line)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	dir, err := os.Open(l.cfg.Dir)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// pending returns the audit records that are waiting in the local file, and the size of that file.
func (l *Log) pending() (entries []model.AuditEntry, size int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text, err := os.ReadFile(l.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	for line := range bytes.Lines(text) {
		var e model.AuditEntry
		// A line that does not parse was only partly written. Skipping it is safe, because that write never reported success.
		if json.Unmarshal(line, &e) == nil {
			entries = append(entries, e)
		}
	}
	return entries, len(text), err
}

// Run moves the records from the local file to PostgreSQL until ctx is done. It sleeps while the file is empty.
func (l *Log) Run(ctx context.Context) error {
	for {
		var retry <-chan time.Time
		err := l.flush(ctx)
		actors.Report(ctx, err)
		if err != nil {
			retry = time.After(retryEvery)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-l.waiting:
		case <-retry:
		}
	}
}

func (l *Log) flush(ctx context.Context) error {
	entries, size, err := l.pending()
	if err != nil || size == 0 {
		return err
	}
	for _, e := range entries {
		if err := l.insert(ctx, insertOnceSQL, e); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := os.Stat(l.file); err != nil || info.Size() != int64(size) {
		return err // Keep the file, because more records were added meanwhile. Record has already requested another flush for them.
	}
	return os.Remove(l.file)
}
