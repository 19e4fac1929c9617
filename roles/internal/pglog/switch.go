// This file records in the store that a restore has replaced a server's data, and lets the restored server's WAL
// continue from the base backup that it has replayed. So a loss right after a restore brings back the restored data.

package pglog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// switchFolder is the folder beside the histories that has the switches.
const switchFolder = "switches"

// Switch is the content of a file in switchFolder, which is named after its time. It is a stored format.
type Switch struct {
	restorepoint.Switch
	// History is that of the restored server, if that has replayed Source. It has the key of Source's history, and
	// takes its place from Start on. At Opened, the restore was complete.
	History string   `json:"history,omitempty"`
	Start   Position `json:"start,omitempty"`
	Opened  Position `json:"opened,omitempty"`
}

func (s Switch) path() string { return path.Join(switchFolder, s.Time.UTC().Format(timeLayout)) }

// Record stores the switch. It also deletes those that no moment of the last days needs, if it can.
func (s Switch) Record(ctx context.Context, store Store) error {
	text, _ := json.Marshal(s) // Marshal cannot fail for strings, numbers and the present time.
	if err := store.Put(ctx, s.path(), text); err != nil {
		return err
	}
	var expired []string
	for name, err := range store.List(ctx, switchFolder, "") {
		if at, unnamed := time.Parse(timeLayout, name); err == nil && unnamed == nil && s.Time.Sub(at) > 2*Retention {
			expired = append(expired, path.Join(switchFolder, name))
		}
	}
	if len(expired) > 0 {
		_ = store.Delete(ctx, expired) // An old switch does no harm, and the next one tries again.
	}
	return nil
}

// Retract deletes the switch, because its restore has been reverted.
func (s Switch) Retract(ctx context.Context, store Store) error {
	return store.Delete(ctx, []string{s.path()})
}

// readSwitches returns the switches from old to new. It skips the files of other programs.
func readSwitches(ctx context.Context, store Store) (all []Switch, err error) {
	for name, err := range store.List(ctx, switchFolder, "") {
		if err != nil {
			return nil, fmt.Errorf("the bucket cannot be listed: %w", err)
		}
		text, err := store.Get(ctx, path.Join(switchFolder, name))
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
		var s Switch
		if json.Unmarshal(text, &s) == nil && s.Source != "" {
			all = append(all, s)
		}
	}
	return all, nil
}

// Continue starts the history of a server that has just replayed another history, and has been promoted. It also
// returns a position that follows every commit so far.
func (s Server) Continue(ctx context.Context, replayed History) (h History, opened Position, err error) {
	if h, err = s.Begin(ctx); err != nil {
		return h, 0, err
	}
	if h.System != replayed.System || h.Timeline == firstTimeline {
		return h, 0, errors.New("the server has not replayed that history")
	}
	var file string
	err = s.session(ctx, func(conn *pgx.Conn) error {
		const branchSQL = "SELECT pg_read_file($1), pg_current_wal_flush_lsn()::text"
		return conn.QueryRow(ctx, branchSQL, fmt.Sprintf("pg_wal/%08X.history", h.Timeline)).Scan(&file, &opened)
	})
	if err != nil {
		return h, 0, err
	}
	timelines, err := parseLineage(h.Timeline, file)
	h.Key, h.Start = replayed.Key, min(h.Start, h.segmentOf(timelines.at(everything).start))
	return h, opened, err
}
