// This file starts scheduled builds. The schedules come from the build file on the default branch. One build is created each time a schedule is due.

package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	maxLateness = 10 * time.Minute // a scheduled build that would start later than this is recorded as missed
	maxCatchUp  = 24 * time.Hour   // after a longer outage, all scheduled times older than this are recorded as a single missed build
)

// setScheduleSQL inserts or updates a build schedule. For an unchanged schedule, it never postpones next_at. Otherwise
// a push just after that time would skip a build that is due. It may bring next_at forward, to correct a value from
// Forgeyard before 0.4.0. Those versions wrongly required both the day of the month and the weekday to match.
const setScheduleSQL = `
INSERT INTO forge.schedules AS s (repository_id, name, cron, zone, next_at) VALUES ($1, $2, $3, $4, $5)
ON CONFLICT (repository_id, name) DO UPDATE SET cron = excluded.cron, zone = excluded.zone, next_at = excluded.next_at
 WHERE (s.cron, s.zone) <> (excluded.cron, excluded.zone) OR excluded.next_at < s.next_at`

// syncSchedules stores the schedules that the build file defines at the given commit of the default
// branch. If the file is invalid, the stored schedules are kept.
func (s *comparison) syncSchedules(ctx, calls context.Context, commit string) error {
	if commit == "" || commit == s.SchedulesCommit {
		return nil
	}
	c, err := s.Git.Mirror(s.ID, "").Commit(calls, s.remote, commit, 0)
	if err != nil {
		return err
	}
	file, err := s.readFile(ctx, calls, s.guard, c)
	var end *ending
	if err != nil && !errors.As(err, &end) {
		return err
	}
	var schedules []model.Schedule
	var now time.Time
	if file.On != nil && len(file.On.Schedule) > 0 {
		schedules = file.On.Schedule
		if err := s.Store.QueryRow(ctx, `SELECT coordination.clock()`).Scan(&now); err != nil {
			return err
		}
	}
	return s.fenced(ctx, s.guard, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.repositories SET schedules_commit = $2 WHERE id = $1`, s.ID, commit)
		if end != nil && end.state != model.NoFile {
			return
		}
		names := []string{}
		for _, x := range schedules {
			if next, err := x.Next(now); err == nil { // An error means that the schedule is never due again.
				names = append(names, x.Name)
				b.Queue(setScheduleSQL, s.ID, x.Name, x.Cron, x.Zone, next)
			}
		}
		b.Queue(`DELETE FROM forge.schedules WHERE repository_id = $1 AND name <> ALL ($2)`, s.ID, names)
	})
}

type dueSchedule struct {
	Repository       int64
	Name, Cron, Zone string
	Due, Now         time.Time // by the database's clock
}

const dueSchedulesSQL = `
SELECT s.repository_id, s.name, s.cron, s.zone, s.next_at, coordination.clock()
  FROM forge.schedules s JOIN forge.repositories r ON r.id = s.repository_id
 WHERE s.next_at <= (SELECT coordination.clock()) AND r.removed_at IS NULL ORDER BY s.next_at LIMIT 100`

const fireSQL = `
WITH moved AS (
  UPDATE forge.schedules SET next_at = $4 WHERE repository_id = $1 AND name = $2 AND next_at = $3
  RETURNING coordination.clock() - $3 > $6::interval AS late)
INSERT INTO forge.builds (id, repository_id, cause, event, ref, commit, seq, schedule, due_at, state, reason)
SELECT $5, r.id, 'schedule', 'schedule', f.ref, f.commit, f.seq, $2, $3, CASE WHEN late THEN 'missed' ELSE 'pending' END,
       CASE WHEN late THEN 'no coordinator could start it within 10 minutes of its due time' ELSE '' END
  FROM moved, forge.repositories r JOIN forge.refs f ON (f.repository_id, f.ref) = (r.id, 'refs/heads/' || r.default_branch)
 WHERE r.id = $1
ON CONFLICT DO NOTHING`

// fire creates the build of a schedule that is due, and advances the schedule to its next time, in one transaction.
func (c *Coordinator) fire(ctx context.Context, g cluster.RoleGuard, s dueSchedule) error {
	after := s.Due
	if oldest := s.Now.Add(-maxCatchUp); after.Before(oldest) {
		after = oldest
	}
	next, err := model.Schedule{Cron: s.Cron, Zone: s.Zone}.Next(after)
	if err != nil { // Disable the schedule until a changed build file replaces it.
		next = s.Now.AddDate(100, 0, 0)
	}
	c.At(Due)
	return c.write(ctx, g, func(b *pgx.Batch) {
		b.Queue(fireSQL, s.Repository, s.Name, s.Due, next, ulid.Make().String(), maxLateness)
	})
}

// rewindScheduleSQL corrects a build schedule after the clock was set back. While the clock was ahead, some builds were wrongly recorded as missed.
// It deletes those records, so that the builds run when they are really due. Builds that already ran, although too early, are not repeated.
const rewindScheduleSQL = `
WITH moved AS (UPDATE forge.schedules SET next_at = $4 WHERE repository_id = $1 AND name = $2 AND next_at = $3)
DELETE FROM forge.builds WHERE repository_id = $1 AND cause = 'schedule' AND schedule = $2 AND due_at >= $4 AND state = 'missed'`

const rewindStatusesSQL = `
UPDATE forge.statuses SET due_at = coordination.clock()
 WHERE due_at > (SELECT coordination.clock()) AND sent <> version AND greatest(changed_at, due_at - interval '1 hour') > coordination.clock()`

// rewind resets due times that a wrong clock has set too far in the future. It covers build schedules and unsent commit statuses.
func (c *Coordinator) rewind(ctx context.Context, g cluster.RoleGuard) error {
	var all []dueSchedule
	err := c.fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(rewindStatusesSQL)
		query.Structs(b, &all, `SELECT repository_id, name, cron, zone, next_at, coordination.clock() FROM forge.schedules`)
	})
	if err != nil || len(all) == 0 {
		return err
	}
	return c.fenced(ctx, g, func(b *pgx.Batch) {
		for _, s := range all {
			if next, err := (model.Schedule{Cron: s.Cron, Zone: s.Zone}).Next(s.Now); err == nil && next.Before(s.Due) {
				b.Queue(rewindScheduleSQL, s.Repository, s.Name, s.Due, next)
			}
		}
	})
}
