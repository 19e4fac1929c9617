// Webhooks: they follow a published promotion, in order, and hold neither the channel nor the scope.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Timing of notifications.
const (
	notifyTimeout    = 15 * time.Second
	maxNotifyBackoff = 5 * time.Minute
)

// notify makes one attempt to deliver a notification, and waits out the backoff if it must be repeated.
func (c *Coordinator) notify(ctx, calls context.Context, g cluster.RoleGuard, t task) error {
	var p *promotion
	err := c.write(ctx, g, func(b *pgx.Batch) {
		p = c.load(b, g, t) // first: the state before this attempt says whether there was an earlier one
		const of = ` WHERE promotion_id = $1 AND publisher = $2 AND open`
		if t.AbandonedBy != "" {
			b.Queue(`UPDATE forge.publications SET open = false, detail = $3, state = CASE state WHEN 'Pending' THEN state ELSE 'Unknown' END`+of,
				t.ID, t.Webhook, "cancelled with --force by "+t.AbandonedBy)
		} else {
			b.Queue(`UPDATE forge.publications SET state = 'Publishing'`+of+` AND state = 'Pending'`, t.ID, t.Webhook)
		}
	})
	if err != nil || t.AbandonedBy != "" {
		return err
	}
	x := p.publications[slices.IndexFunc(p.publications, func(x *publication) bool { return x.Name == t.Webhook })]
	switch failure := c.deliver(calls, g, p.pointer, x); {
	case calls.Err() != nil:
		return nil
	case failure == nil:
		return c.record(ctx, g, p, x, model.Published, "")
	case errors.Is(failure, model.ErrRefused):
		return c.record(ctx, g, p, x, model.Failed, failure.Error())
	default:
		if err := c.record(ctx, g, p, x, model.Unknown, failure.Error()); err != nil {
			return err
		}
	}
	sleep(calls, backoff(x.Attempts-1, maxNotifyBackoff))
	return nil
}

func (c *Coordinator) deliver(ctx context.Context, g cluster.RoleGuard, p model.Pointer, x *publication) error {
	notifier := c.cfg.Notifiers[x.Name]
	if notifier == nil {
		return errors.New("the coordinator's daemon has no such webhook in release.publishers")
	}
	key := p.Promotion + "-" + x.Name
	if inspector, ok := notifier.(model.Inspector); ok && x.State != model.Pending {
		received, err := call(ctx, notifyTimeout, func(ctx context.Context) (bool, error) { return inspector.Received(ctx, key) })
		if err != nil {
			return fmt.Errorf("ask whether it has arrived: %v", err) // not wrapped: a refused question leaves the delivery unknown
		}
		if received {
			return nil
		}
	}
	if err := g.Check(); err != nil {
		return err
	}
	return do(ctx, notifyTimeout, func(ctx context.Context) error { return notifier.Notify(ctx, key, p) })
}
