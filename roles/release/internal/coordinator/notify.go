// This file delivers webhooks, in order, after a promotion is published. They block neither the channel nor the cluster-wide promotion lock.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// schedule holds the facts that decide whether and when a notification is sent.
type schedule struct {
	Published time.Time
	Now       time.Time // from the database's clock, like the other times
	RetryAt   *time.Time
	Disabled  bool // Disabled is true if the receiver's last response, for any release channel, was 410 Gone. It is false for a retry.
}

const scheduleSQL = `
SELECT p.finished_at, coordination.clock(), x.retry_at,
       p.action <> 'retry' AND coalesce((SELECT l.detail = $3 FROM forge.publications l
                                          WHERE l.publisher = $2 AND l.state IN ('Published', 'Failed') ORDER BY l.promotion_id DESC LIMIT 1), false)
  FROM forge.promotions p JOIN forge.publications x ON x.promotion_id = p.id WHERE p.id = $1 AND x.publisher = $2`

// notify waits until a notification is due, and makes one attempt to deliver it.
func (c *Coordinator) notify(ctx, calls context.Context, g cluster.RoleGuard, t task) error {
	var p *promotion
	var s schedule
	err := c.write(ctx, g, func(b *pgx.Batch) {
		p = c.load(b, g, t) // Load the promotion before updating it, because its previous state shows whether there was an earlier attempt.
		b.Queue(scheduleSQL, t.ID, t.Webhook, publish.ErrGone.Error()).QueryRow(func(row pgx.Row) error {
			return row.Scan(&s.Published, &s.Now, &s.RetryAt, &s.Disabled)
		})
		const of = ` WHERE promotion_id = $1 AND publisher = $2 AND open`
		if t.AbandonedBy != "" {
			b.Queue(`UPDATE forge.publications
				SET open = false, detail = $3, retry_at = NULL, state = CASE state WHEN 'Pending' THEN state ELSE 'Unknown' END`+of,
				t.ID, t.Webhook, "cancelled with --force by "+t.AbandonedBy)
		} else {
			b.Queue(`UPDATE forge.publications SET state = 'Publishing'`+of+` AND state = 'Pending'`, t.ID, t.Webhook)
		}
	})
	if err != nil || t.AbandonedBy != "" {
		return err
	}
	x := p.publications[slices.IndexFunc(p.publications, func(x *publication) bool { return x.Name == t.Webhook })]
	if s.Disabled {
		return c.record(ctx, g, p, x, model.Failed, publish.ErrGone.Error())
	}
	if s.RetryAt != nil {
		_ = backoff.Sleep(calls, s.RetryAt.Sub(s.Now))
	}
	failure := c.deliver(calls, g, p.pointer, x, s.Published)
	switch {
	case calls.Err() != nil:
		return nil
	case failure == nil:
		return c.record(ctx, g, p, x, model.Published, "")
	case errors.Is(failure, model.ErrRefused):
		return c.record(ctx, g, p, x, model.Failed, failure.Error())
	case s.Now.Sub(s.Published) > publish.GiveUpAfter:
		return c.record(ctx, g, p, x, model.Failed, fmt.Sprintf("given up after %.0f hours: %v", publish.GiveUpAfter.Hours(), failure))
	}
	x.pause = publish.PauseAfter(x.Attempts, failure)
	return c.record(ctx, g, p, x, model.Unknown, failure.Error())
}

// timedNotifier is an optional interface for a Notifier whose messages include the time at which the promotion was published.
type timedNotifier interface {
	NotifyAt(ctx context.Context, key string, p model.Pointer, published time.Time) error
}

func (c *Coordinator) deliver(ctx context.Context, g cluster.RoleGuard, p model.Pointer, x *publication, published time.Time) error {
	notifier := c.cfg.Notifiers[x.Name]
	if notifier == nil {
		return errors.New("the daemon that coordinates releases has no such webhook in release.publishers")
	}
	key := p.Promotion + "-" + x.Name
	if inspector, ok := notifier.(model.Inspector); ok && x.State != model.Pending {
		received, err := call(ctx, publish.CallTimeout, func(ctx context.Context) (bool, error) { return inspector.Received(ctx, key) })
		if errors.Is(err, model.ErrRefused) {
			// Keep only the error's text, so that it no longer matches ErrRefused. The receiver has refused only
			// the status query, so the delivery itself must not count as failed.
			err = errors.New(err.Error())
		}
		if err != nil {
			return fmt.Errorf("check whether the notification was delivered: %w", err)
		}
		if received {
			return nil
		}
	}
	if err := g.Check(); err != nil {
		return err
	}
	return do(ctx, publish.CallTimeout, func(ctx context.Context) error {
		if timed, ok := notifier.(timedNotifier); ok {
			return timed.NotifyAt(ctx, key, p, published)
		}
		return notifier.Notify(ctx, key, p)
	})
}
