// This file defines the continuous backup of PostgreSQL: its status, and the moments that it can restore.

package model

import (
	"path"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// These tasks exist only in an environment that keeps a log.
const (
	// BackupBaseTask copies the server's files, on which the log is replayed. BackupTask does that too if one is due.
	BackupBaseTask = "@backup-base"
	// BackupPointTask marks a restore point before a migration. It takes a backup instead if the log cannot serve.
	BackupPointTask = "@backup-point"
)

// TasksWithLog returns the built-in backup tasks of an environment that keeps a log.
func (b Backup) TasksWithLog() map[string]Task {
	tasks, onRequest := b.Tasks(), Task{Timeout: Duration(b.TimeLimit())}
	tasks[BackupBaseTask], tasks[BackupPointTask] = onRequest, onRequest
	return tasks
}

// HasLog reports whether the service is a PostgreSQL whose log can be stored.
func (s Service) HasLog() bool { return s.Backup.Kind == BackupPostgres && s.Image != "" }

// ResemblesPostgres reports whether the name of its image or its dump command suggest that the service is a PostgreSQL.
func (s Service) ResemblesPostgres() bool {
	usesPgDump := strings.Contains(strings.Join(s.Backup.Dump, " "), "pg_dump")
	hasItsName := strings.HasPrefix(path.Base(s.Image), "postg")
	return s.Backup.Kind == BackupPostgres || s.IsDatabase() && (usesPgDump || hasItsName)
}

// TakesLog reports whether the repository is in a bucket, where the log can be stored beside it.
func (b Backup) TakesLog() bool { return strings.HasPrefix(b.Repository, "s3:") }

// Moment is a state of a database that its log can restore. Its id is accepted wherever that of a snapshot is.
type Moment struct {
	Time time.Time
	// History and Position name an exact place in the log. Without them, the moment has the commits up to Time.
	History  string
	Position uint64
}

// ID returns the moment's id, such as 20270105T143920Z or 20270105T143920.25Z-k3x7qa2m-1a2b3c4. It is a stored format.
func (m Moment) ID() string { return restorepoint.Moment(m).ID() }

// ParseMoment reads the id of a moment. It returns false for any other text, such as the id of a snapshot.
func ParseMoment(id string) (m Moment, ok bool) {
	parsed, ok := restorepoint.ParseMoment(id)
	return Moment(parsed), ok
}

// IsMoment reports whether an id is that of a [Moment].
func IsMoment(id string) bool {
	_, ok := ParseMoment(id)
	return ok
}

// Span is a period of which any moment can be restored.
type Span struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// LogStatus is the state of the continuous backup of a PostgreSQL, or of the journal of files.
type LogStatus struct {
	// Current is true while the log is stored within five seconds.
	Current bool `json:"current,omitempty"`
	// SafeUntil is the time up to which the bucket has every commit. It is absent until the log has a base.
	SafeUntil time.Time `json:"safe_until,omitzero"`
	Spans     []Span    `json:"spans,omitempty"` // from old to new
	// Unlogged names some of the tables that are empty after the restore of a moment.
	Unlogged []string `json:"unlogged,omitempty"`
	// IsLost is true if the home lacks the data, so that a restore takes the end of the log.
	IsLost bool `json:"lost,omitempty"`
	// Problem says why the log is off or behind.
	Problem string `json:"problem,omitempty"`
	// Journal is true for files. Delays then names some that take longer, and DayBytes is about what the bucket has got
	// in the last 24 hours.
	Journal  bool    `json:"journal,omitempty"`
	Delays   []Delay `json:"delays,omitempty"`
	DayBytes int64   `json:"day_bytes,omitempty"`
}

// Exceptions returns the end of a sentence that names the Delays, or "".
func (s LogStatus) Exceptions() (text string) {
	separator, advice := ", except for ", ""
	for _, d := range s.Delays {
		text, separator = text+separator+d.String(), " and "
		if d.IsDatabase && d.Every > 0 {
			advice = "; SQLite is stored sooner in WAL mode, with a connection that stays open"
		}
	}
	return text + advice
}

// Summary says in one line up to which moment the data is safe. `stamp` formats a time.
func (s LogStatus) Summary(stamp func(time.Time) string) string {
	switch {
	case s.Current:
		return "safe up to " + stamp(s.SafeUntil) + ", and stored within five seconds" + s.Exceptions()
	case s.SafeUntil.IsZero():
		return "none: " + s.Problem
	}
	return "safe only up to " + stamp(s.SafeUntil) + ": " + s.Problem
}

// Restorable says in one line which moments can be restored, or returns "".
func (s LogStatus) Restorable(stamp func(time.Time) string) string {
	var spans []string
	for _, span := range s.Spans {
		spans = append(spans, "from "+stamp(span.From)+" to "+stamp(span.To))
	}
	return strings.Join(spans, ", and ")
}
