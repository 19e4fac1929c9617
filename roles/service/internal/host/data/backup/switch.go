// This file records in the bucket that a restore has replaced the data, before the service's port opens. A loss right
// after the restore then brings back the restored data, and not the discarded data.

package backup

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// switchLimit is how long a closed service waits for the bucket to take the record of its switch.
const switchLimit = 10 * time.Second

// Restored describes the data on which a service has just started.
type Restored struct {
	Rollout  string
	Revision model.Revision
	Source   string // the id of the snapshot, or of the exact moment
	// Replayed is the history that the server's files have replayed. It is zero if they have not.
	Replayed pglog.History
}

// recordedSwitch is a switch that the bucket has.
type recordedSwitch struct {
	pglog.Switch
	rollout, repository string
	store               pglog.Store
	history             pglog.History // zero unless it continues another
}

// RecordSwitch records a restore, which continues the given lineage. If the server has replayed a WAL, its own will
// continue that once the restore is live.
func (l *WAL) RecordSwitch(
	ctx context.Context, store pglog.Store, address string, origin restorepoint.Origin, r Restored,
) error {
	ctx, cancel := context.WithTimeout(ctx, switchLimit)
	defer cancel()
	s := &recordedSwitch{rollout: r.Rollout, repository: address, store: store}
	if r.Replayed.ID != "" {
		if err := l.continueReplay(ctx, r, s); err != nil {
			l.Logger.Warn("the restored server's WAL is safe only after its first base backup", "err", err)
		}
	}
	s.Origin, s.Time, s.Source, s.Replaced = origin, time.Now().UTC(), r.Source, l.shipper.State().History.ID
	if end, isKnown := l.replacedBy(r.Rollout); isKnown && end.History == s.Replaced {
		s.ReplacedEnd = restorepoint.Position(end.Position)
	}
	if err := s.Record(ctx, store); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.switched = s
	return nil
}

func (l *WAL) continueReplay(ctx context.Context, r Restored, s *recordedSwitch) error {
	server, err := l.Server(r.Revision)
	if err != nil {
		return err
	}
	history, opened, err := server.Continue(ctx, r.Replayed)
	if err == nil {
		s.history, s.History, s.Start, s.Opened = history, history.ID, history.Start, opened
	}
	return err
}

// Settle acts on a recorded switch once its volumes have been kept or put back. The host's record names the last
// restore that has gone live.
func (l *WAL) Settle(host home.Host) {
	l.mu.Lock()
	s, ordered := l.switched, l.ordered
	isSettled := s != nil && host.Swap != s.rollout
	if isSettled {
		l.switched = nil
	}
	l.mu.Unlock()
	switch {
	case !isSettled:
	case host.Record.Rollout != s.rollout:
		l.Loop.Go(func() { l.retract(s) })
	case s.history.ID != "" && ordered == s.repository:
		if err := l.shipper.Continue(s.history); err != nil {
			l.Logger.Warn("the restored server's WAL is safe only after its first base backup", "err", err)
		}
	}
}

func (l *WAL) retract(s *recordedSwitch) {
	ctx, cancel := context.WithTimeout(l.Loop.Context(), switchLimit)
	defer cancel()
	if err := s.Retract(ctx, s.store); err != nil {
		l.Logger.Warn("cannot delete the record of a reverted restore; the next backup outdates it", "err", err)
	}
}
