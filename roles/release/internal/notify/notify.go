// Package notify sends notifications: at least once, in order for each receiver, and only from the current owner of the ReleaseCoordinator role.
package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These intervals say how often the loop looks for work. If no receiver is configured, the loop only deletes old rows.
const (
	poll     = time.Second
	idlePoll = time.Minute
)

const maxDetail = 1000 // the maximum stored size of a receiver's response, in bytes

// Notifier provides the delivery loop and the notification routes of one daemon.
type Notifier struct {
	Store     *store.Store
	Receivers []Receiver
	PublicURL string
	Logger    *slog.Logger
}

// Loop returns the loop that sends notifications. It runs in the ReleaseCoordinator role.
func (n Notifier) Loop() actors.Loop {
	cfg := loop.Config{Name: "notify", Wake: loop.NewWake(), Retry: poll, Writable: n.Store.Writable, Logger: n.Logger}
	return loop.WithPool(cfg, func(pool *loop.Pool[string]) loop.Step {
		clock := new(retryClock)
		return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
			return n.step(ctx, g, pool, clock)
		}
	})
}

// messageSQL builds the JSON document of the notification with the table alias n.
const messageSQL = `n.message || jsonb_build_object('id', n.id, 'at', n.at)`

const freshSQL = `
SELECT ordinal, ` + messageSQL + `, EXISTS (SELECT FROM forge.environments e WHERE e.name = n.message->>'subject' AND e.settings ? 'copy_of'),
       ` + coveredRestoreSQL + `, ` + unfinishedRecoverySQL + `
  FROM forge.notifications n WHERE NOT dispatched ORDER BY ordinal LIMIT 100`

// versionTitlesSQL selects the titles of the versions that the notification n mentions, as an object by version. A
// title is the subject of the commit, or else the image's name and tag. Only a version that is a hash has one.
const versionTitlesSQL = `
SELECT jsonb_object_agg(r.version,
         coalesce(nullif(r.commit->>'title', ''), regexp_replace(r.image_name, '^.*/', ''), '') ORDER BY r.ordinal)
  FROM forge.releases r
 WHERE r.project = n.message->>'project' AND r.version = ANY (ARRAY(
   SELECT (regexp_matches(concat_ws(' ', n.message->>'version', n.message->>'cause'), '\m[0-9a-f]{12}\M', 'g'))[1]))`

// dueSQL selects the oldest open delivery of each receiver, if it is due.
const dueSQL = `
SELECT d.notification, ` + messageSQL + `, d.receiver, d.attempts, coordination.clock() - n.at,
       EXISTS (` + openAlarmsSQL + ` || (n.message->>'subject') || ' ')), coalesce((` + versionTitlesSQL + `), '{}')
  FROM (SELECT DISTINCT ON (receiver) * FROM forge.notification_deliveries WHERE state = 'Pending' ORDER BY receiver, notification) d
  JOIN forge.notifications n ON n.ordinal = d.notification WHERE d.retry_at IS NULL OR d.retry_at <= coordination.clock()`

type stored struct {
	Ordinal int64
	Message model.Notification
}

// unsent is a notification that has no deliveries yet.
type unsent struct {
	stored
	AboutCopy bool // whether its subject is a staging copy
	IsCovered bool // see coveredRestoreSQL and coverSettled
	// IsUnfinished is the result of unfinishedRecoverySQL.
	IsUnfinished bool
}

type delivery struct {
	stored
	Receiver string
	Attempts int
	Age      time.Duration
	Alarmed  bool              // whether the subject is an environment with an open alarm
	Titles   map[string]string // see versionTitlesSQL
}

func (n Notifier) step(ctx context.Context, g cluster.RoleGuard, pool *loop.Pool[string], clock *retryClock) (time.Duration, error) {
	var fresh []unsent
	var due []delivery
	var possible candidates
	err := n.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		clock.queueCorrection(b)
		possible.queueRead(b)
		b.Queue(`DELETE FROM forge.notifications WHERE at < (SELECT coordination.clock()) - interval '30 days'`)
		query.Structs(b, &fresh, freshSQL)
		query.Structs(b, &due, dueSQL)
	})
	if news := possible.news(); err == nil && news != nil {
		err = n.Store.Fenced(ctx, g, func(b *pgx.Batch) {
			for _, queue := range news {
				queue(b)
			}
			query.Structs(b, &fresh, freshSQL)
		})
	}
	if err != nil {
		return 0, fmt.Errorf("scan notifications: %w", err)
	}
	if fresh = ready(fresh); len(fresh) > 0 {
		return 0, n.Store.Fenced(ctx, g, func(b *pgx.Batch) { n.queueDeliveries(b, fresh) })
	}
	for _, d := range due {
		pool.Start(ctx, d.Receiver, func(ctx, _ context.Context) error { return n.deliver(ctx, g, d) })
	}
	if len(n.Receivers) == 0 {
		return idlePoll, nil
	}
	return poll, nil
}

func (n Notifier) queueDeliveries(b *pgx.Batch, fresh []unsent) {
	for _, s := range fresh {
		b.Queue(`UPDATE forge.notifications SET dispatched = true WHERE ordinal = $1`, s.Ordinal)
		for _, r := range n.Receivers {
			isNoise := s.IsCovered || s.AboutCopy && isRoutine(s.Message.Kind)
			if r.wants(s.Message) && !(isNoise && r.isChat()) {
				b.Queue(`INSERT INTO forge.notification_deliveries (notification, receiver) VALUES ($1, $2) ON CONFLICT DO NOTHING`, s.Ordinal, r.Name)
			}
		}
	}
}

// isRoutine reports whether a kind of notification announces a planned step, such as those of each refill of a staging copy.
func isRoutine(kind model.News) bool {
	return kind == model.MaintenanceBegan || kind == model.MaintenanceEnded || kind == model.EnvironmentRestored
}

// deliver tries once to send a notification, and records the result. If the coordinator dies before
// recording it, the next coordinator sends the notification again.
func (n Notifier) deliver(ctx context.Context, g cluster.RoleGuard, d delivery) error {
	if err := g.Check(); err != nil {
		return err
	}
	failure := errors.New("the daemon that sends notifications has no such receiver in notify.receivers")
	if i := slices.IndexFunc(n.Receivers, func(r Receiver) bool { return r.Name == d.Receiver }); i >= 0 {
		d.Message.AlarmOpen = d.Alarmed && soundsWell(d.Message.Kind)
		if n.Receivers[i].isChat() { // A webhook's program needs the bare version.
			d.Message = withTitles(d.Message, d.Titles)
		}
		failure = n.Receivers[i].send(ctx, d.Message, n.PublicURL)
	}
	state, detail, pause := model.Published, "", (*time.Duration)(nil)
	switch {
	case ctx.Err() != nil:
		return nil
	case failure == nil:
	case errors.Is(failure, model.ErrRefused):
		state, detail = model.Failed, failure.Error()
	case d.Age > publish.GiveUpAfter:
		state, detail = model.Failed, fmt.Sprintf("given up after %.0f hours: %v", publish.GiveUpAfter.Hours(), failure)
	default:
		state, detail, pause = model.Pending, failure.Error(), new(publish.PauseAfter(d.Attempts, failure))
	}
	return n.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.notification_deliveries SET state = $3, attempts = attempts + 1, detail = $4, retry_at = coordination.clock() + $5::interval
			WHERE (notification, receiver) = ($1, $2)`, d.Ordinal, d.Receiver, state, store.Text(detail, maxDetail), pause)
	})
}
