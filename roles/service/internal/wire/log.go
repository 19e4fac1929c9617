// This file defines the messages about the continuous backup of a PostgreSQL, whose log package pglog stores.

package wire

import (
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// MaxLogLoss is the age from which the repository has every commit, while a LogReport is Current. It is pglog.MaxLoss,
// for the packages that must not link a client of S3.
const MaxLogLoss = 5 * time.Second

// LogReport is the state of the log on the home. It does not change while the log keeps up.
type LogReport struct {
	History string `json:"history,omitempty"` // the present history, once it has a base
	Current bool   `json:"current,omitempty"` // see pglog.Status

	// These are set while Current is false. BehindSince is zero while the service is stopped.
	SafeUntil   time.Time `json:"safe_until,omitzero"`
	BehindSince time.Time `json:"behind_since,omitzero"`
	Problem     string    `json:"problem,omitempty"`

	// BaseDue is set while the host needs a base. It gets a new value for each attempt that the host wants.
	BaseDue     time.Time `json:"base_due,omitzero"`
	BaseProblem string    `json:"base_problem,omitempty"` // why the last attempt has failed

	// SlotProblem says why the server retains WAL that the bucket has. It is set only while Current is true.
	SlotProblem string `json:"slot_problem,omitempty"`

	// Unlogged names up to MaxUnlogged tables whose rows the WAL lacks. It is nil while those are not known.
	Unlogged []string `json:"unlogged,omitzero"`

	// Gaps lists what the spans of the last base may offer although it cannot be restored.
	Gaps []restorepoint.Gap `json:"gaps,omitempty"`

	// These are set for a journal; see model.LogStatus.
	Delays   []model.Delay `json:"delays,omitempty"`
	DayBytes int64         `json:"day_bytes,omitempty"`
}

// MaxSpans and MaxUnlogged limit the lists of a LogResult.
const MaxSpans, MaxUnlogged = 50, 10

// LogSpan is a period of one history.
type LogSpan struct {
	model.Span
	History string `json:"history"`
}

// MayHave reports whether a moment has not expired. The last period of a history may have grown since it was
// recorded, and a point's time is that of another clock than the period's.
func MayHave(spans []LogSpan, point model.Moment) bool {
	const skew = time.Minute
	return slices.ContainsFunc(spans, func(s LogSpan) bool {
		isOfStream := point.History == "" || s.History == point.History
		return isOfStream && s.From.Before(point.Time.Add(skew))
	})
}

// LogResult is what a task has found out about the log.
type LogResult struct {
	Spans    []LogSpan      `json:"spans,omitempty"` // from old to new; set only after a base
	Unlogged []string       `json:"unlogged,omitempty"`
	Point    model.Snapshot `json:"point,omitzero"` // the result of model.BackupPointTask
	// Settings is a digest of the server's configuration, or "" if that was not read.
	Settings string `json:"settings,omitempty"`
}

// logDigest in Fetch.Digest marks a request for the Repository of a log that the host has been ordered to store.
const logDigest = "log"

// FetchLog returns a host's request for the repository of an environment's log.
func FetchLog(environment string) Fetch { return Fetch{Environment: environment, Digest: logDigest} }

// AsksForLog reports whether f is the result of [FetchLog].
func (f Fetch) AsksForLog() bool { return f.Digest == logDigest }

// Migrations is what the fleet knows about the migrations that a moment contains.
type Migrations struct {
	Marks string `json:"marks,omitempty"` // see model.Snapshot.Migrations
	// Newest is the id of the last rollout that is known to have begun a migration. A recovery has lost the later ones.
	Newest string `json:"newest,omitempty"`
	// Histories lists the histories of the log that the fleet has recorded.
	Histories []string `json:"histories,omitempty"`
}

const migrationsPrefix = "migrations:"

// FetchMigrations returns a host's request for the Migrations of the moment that a rollout restores.
func FetchMigrations(environment, rollout string, at time.Time) Fetch {
	return Fetch{Environment: environment, Digest: migrationsPrefix + rollout + ":" + at.UTC().Format(time.RFC3339Nano)}
}

// MigrationsOf reports in ok whether f is the result of [FetchMigrations].
func (f Fetch) MigrationsOf() (rollout string, at time.Time, ok bool) {
	text, ok := strings.CutPrefix(f.Digest, migrationsPrefix)
	rollout, text, _ = strings.Cut(text, ":")
	at, err := time.Parse(time.RFC3339Nano, text)
	return rollout, at, ok && err == nil
}
