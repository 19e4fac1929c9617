// This file maintains the replication slot of a history, so that the WAL which it retains never fills the disk.
//
// There are three safeguards. The slot advances as the store receives the WAL. The history is given up once the disk
// cannot afford what the store lacks. And max_slot_wal_keep_size enforces that limit while no session can be opened.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// watchEvery is how often a failed step is repeated, and how often a receiver that is behind measures its slot.
	watchEvery = 2 * time.Second
	// reviewEvery is how often the slot and its limit are checked while the receiver keeps up.
	reviewEvery = time.Minute
	// slotTimeout limits one round of maintenance.
	slotTimeout = 30 * time.Second
	// slotPatience is how long the maintenance may fail before that is reported.
	slotPatience = time.Minute
)

// SlotProblem says why a slot cannot be maintained, and since when. It is zero while the slot is in order.
type SlotProblem struct {
	Cause string
	Since time.Time
}

// Lasts reports whether the problem has lasted long enough for an alarm.
func (p SlotProblem) Lasts() bool { return p.Cause != "" && time.Since(p.Since) >= slotPatience }

// affordable returns how many bytes a slot may retain: half of the space that it shares with the free disk space.
func affordable(retained, free int64) int64 { return max((retained+free)/2, SmallLog) }

// release permits a server to delete its WAL before a position. The zero value permits nothing.
type release struct {
	server Server
	before Position
}

// slotKeeper maintains the slot of a receiver. It runs beside the stream, so that a slow session delays no upload.
type slotKeeper struct {
	*Receiver
	releases chan release // holds the newest release that has not been taken

	pending    release
	reviewedAt time.Time
	touchAt    time.Time // when the slot must be used next
}

func newSlotKeeper(r *Receiver) *slotKeeper {
	return &slotKeeper{Receiver: r, releases: make(chan release, 1)}
}

// offer replaces the release that is waiting. Only one goroutine may call it.
func (k *slotKeeper) offer(r release) {
	select {
	case <-k.releases:
	default:
	}
	k.releases <- r
}

// run returns when ctx is cancelled, or with [ErrBroken].
func (k *slotKeeper) run(ctx context.Context) error {
	ticker := time.NewTicker(watchEvery)
	defer ticker.Stop()
	for {
		err := k.maintain(ctx)
		if ctx.Err() != nil || errors.Is(err, ErrBroken) {
			return err
		}
		k.report(err)
		select {
		case k.pending = <-k.releases:
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

func (k *slotKeeper) report(failure error) {
	k.update(func(status *Status) {
		if failure == nil {
			status.Slot = SlotProblem{}
			return
		}
		// A server that restarts fails these sessions too, which says nothing about the slot.
		if status.Slot.Since.IsZero() || !status.Current {
			status.Slot.Since = time.Now().UTC()
		}
		status.Slot.Cause = failure.Error()
	})
}

func (k *slotKeeper) maintain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, slotTimeout)
	defer cancel()
	if k.pending.before != 0 {
		if err := k.pending.server.advance(ctx, k.History, k.pending.before); err != nil {
			return fmt.Errorf("the slot cannot be advanced: %w", err)
		}
		k.pending = release{}
	}
	// After a failure the review is due at once, because the server may have invalidated the slot meanwhile.
	status := k.Status()
	isReviewed := status.Current && status.Slot.Cause == "" && time.Since(k.reviewedAt) < reviewEvery
	if k.Free != nil && !isReviewed {
		if err := k.review(ctx); err != nil {
			return err
		}
	}
	if time.Now().Before(k.touchAt) {
		return nil
	}
	return k.touch(ctx)
}

// touch advances the slot to where it is. No connection holds the slot, so idle_replication_slot_timeout of version 18
// would otherwise invalidate it whenever the server takes that long to fill a segment.
func (k *slotKeeper) touch(ctx context.Context) error {
	const touchSQL = `
SELECT coalesce(max(setting::int), 0), count(pg_replication_slot_advance(slot_name, restart_lsn))
  FROM pg_settings, pg_replication_slots
 WHERE name = 'idle_replication_slot_timeout' AND setting <> '0' AND slot_name = $1 AND wal_status <> 'lost'`
	var seconds int
	server, err := k.Server.primary(ctx)
	if err == nil {
		err = server.session(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, touchSQL, server.slot(k.History)).Scan(&seconds, nil)
		})
	}
	if err != nil {
		return fmt.Errorf("the slot cannot be marked as used: %w", err)
	}
	pause := reviewEvery
	if seconds > 0 {
		pause = min(pause, time.Duration(seconds)*time.Second/4)
	}
	k.touchAt = time.Now().Add(pause)
	return nil
}

// review compares the slot with the free disk space, adjusts the server's limit, and drops abandoned slots.
func (k *slotKeeper) review(ctx context.Context) error {
	slot, err := k.Server.inspect(ctx, k.History)
	if errors.Is(err, ErrBroken) {
		return err
	}
	if err != nil {
		return fmt.Errorf("the slot cannot be checked: %w", err)
	}
	free, err := k.Free()
	if err != nil {
		return fmt.Errorf("the free disk space cannot be measured: %w", err)
	}
	retained := int64(slot.flushed - slot.kept)
	limit := affordable(retained, free)
	if retained > limit && !k.Status().Current {
		return fmt.Errorf("%w, because the disk could not keep the %s that the bucket lacked",
			ErrBroken, units.Bytes(retained))
	}
	err = k.Server.session(ctx, func(conn *pgx.Conn) error { return limitSlots(ctx, conn, limit) })
	if err != nil {
		return fmt.Errorf("max_slot_wal_keep_size cannot be set: %w", err)
	}
	if k.NeedsSlot != nil {
		err = k.Server.session(ctx, func(conn *pgx.Conn) error { return dropSlots(ctx, conn, k.NeedsSlot) })
	}
	if err != nil {
		return fmt.Errorf("the slot of an earlier history cannot be dropped: %w", err)
	}
	k.reviewedAt = time.Now()
	return nil
}

// limitSlots sets max_slot_wal_keep_size to about so many bytes, unless the user has set it. Zero removes our value.
//
// ALTER SYSTEM records no author, so our value is recognized by its unit, which is bytes. That is a stored format.
// Dumps leave such a value out, because it fits only this disk.
func limitSlots(ctx context.Context, conn *pgx.Conn, bytes int64) error {
	const limitSQL = `
SELECT coalesce(max(ours), 0), coalesce(bool_or(ours IS NULL), false) OR EXISTS (
         SELECT FROM pg_settings WHERE name = 'max_slot_wal_keep_size' AND source = 'command line')
  FROM pg_file_settings, CAST(substring(setting FROM '^([0-9]{1,18})B$') AS bigint) ours
 WHERE lower(name) = 'max_slot_wal_keep_size'`
	var present int64
	var isUsers bool
	if err := conn.QueryRow(ctx, limitSQL).Scan(&present, &isUsers); err != nil {
		return err
	}
	if isUsers {
		bytes = 0
	}
	if isNear := max(present-bytes, bytes-present) <= bytes/4; isNear {
		return nil
	}
	change := fmt.Sprintf("ALTER SYSTEM SET max_slot_wal_keep_size = '%dB'", bytes)
	if bytes == 0 {
		change = "ALTER SYSTEM RESET max_slot_wal_keep_size"
	}
	if _, err := conn.Exec(ctx, change); err != nil {
		return err
	}
	_, err := conn.Exec(ctx, "SELECT pg_reload_conf()")
	return err
}
