// This file contains the coordinator's transactions, which start a promotion, record its progress at each publisher, and store its result. They succeed only
// while the coordinator's epoch is current.

package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// maxDetail is how many bytes of a publisher's response are stored in the database.
const maxDetail = 1000

// promotion is a worker's copy of the promotion that it is carrying out.
type promotion struct {
	pointer      model.Pointer // the channel's new pointer, to be written to every publisher
	state        model.State
	overwrite    string
	publications []*publication
}

type publication struct {
	Name     string
	Delivery model.Delivery
	State    model.State
	Attempts int
	Detail   string

	inDoubt bool          // whether a write of the channel's pointer at this publisher may have happened, or may still happen
	pause   time.Duration // the delay before a webhook's next attempt; the method "record" stores it
}

const lockChannelSQL = `SELECT FROM forge.channels WHERE project = $1 AND name = $2 FOR NO KEY UPDATE`

// claimSQL starts promotion $1, provided that the channel still points to the release that the promotion expects to replace. A
// database trigger verifies the approvals. $2 lists the names of the webhook publishers, and $3 gives the delivery guarantee of each.
const claimSQL = `
WITH claimed AS (
  UPDATE forge.promotions p SET state = 'Promoting', seq = c.seq + 1 FROM forge.channels c
   WHERE p.id = $1 AND p.state = 'Approved' AND (c.project, c.name) = (p.project, p.channel) AND c.version IS NOT DISTINCT FROM p.previous
  RETURNING p.id, c.publishers),
publications AS (
  INSERT INTO forge.publications (promotion_id, publisher, position, delivery, state)
  SELECT claimed.id, n.name, n.position, coalesce(w.delivery, 'pointer'), CASE WHEN w.name IS NULL THEN 'Publishing' ELSE 'Pending' END
    FROM claimed, unnest(claimed.publishers) WITH ORDINALITY n (name, position)
    LEFT JOIN unnest($2::text[], $3::text[]) w (name, delivery) ON w.name = n.name)
SELECT EXISTS (SELECT FROM claimed)`

// claim changes a promotion's state to Promoting if it is Approved. It returns the promotion whether or not the state changed.
func (c *Coordinator) claim(ctx context.Context, g cluster.RoleGuard, t task) (*promotion, error) {
	var names, deliveries []string
	for name, n := range c.cfg.Notifiers {
		delivery := model.AtLeastOnce
		if _, ok := n.(model.Inspector); ok {
			delivery = model.Inspected
		}
		names, deliveries = append(names, name), append(deliveries, string(delivery))
	}
	var claimed bool
	var p *promotion
	err := c.write(ctx, g, func(b *pgx.Batch) {
		b.Queue(lockChannelSQL, t.Project, t.Channel)
		b.Queue(claimSQL, t.ID, names, deliveries).QueryRow(func(row pgx.Row) error { return row.Scan(&claimed) })
		b.Queue(`UPDATE forge.promotions SET state = 'Failed', reason = 'the channel no longer has the expected release'
			WHERE id = $1 AND state = 'Approved' AND previous IS DISTINCT FROM (SELECT version FROM forge.channels WHERE project = $2 AND name = $3)`,
			t.ID, t.Project, t.Channel)
		p = c.load(b, g, t)
	})
	if err != nil {
		return nil, fmt.Errorf("claim the promotion: %w", err)
	}
	for _, x := range p.publications {
		x.inDoubt = !claimed && unresolved(x)
	}
	return p, nil
}

// pointerOf returns a channel pointer with this coordinator's cluster, generation and epoch filled in. The release is left unset.
func (c *Coordinator) pointerOf(g cluster.RoleGuard, project, channel string) model.Pointer {
	return model.Pointer{Project: project, Channel: channel, Cluster: c.cfg.Cluster.Self().Cluster.String(), Generation: g.Generation(), Epoch: g.Epoch()}
}

// load adds the queries for a promotion to b. The returned promotion is filled in when the batch runs.
func (c *Coordinator) load(b *pgx.Batch, g cluster.RoleGuard, t task) *promotion {
	p := &promotion{pointer: c.pointerOf(g, t.Project, t.Channel)}
	p.pointer.Promotion = t.ID
	b.Queue(`SELECT p.state, p.version, coalesce(p.seq, 0), coalesce(p.overwrite, ''), r.files
		FROM forge.promotions p JOIN forge.releases r USING (project, version) WHERE p.id = $1`, t.ID).QueryRow(func(row pgx.Row) error {
		return row.Scan(&p.state, &p.pointer.Version, &p.pointer.Seq, &p.overwrite, &p.pointer.Files)
	})
	b.Queue(`SELECT publisher, delivery, state, attempts, detail FROM forge.publications WHERE promotion_id = $1 ORDER BY position`, t.ID).
		Query(func(rows pgx.Rows) (err error) {
			p.publications, err = pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[publication])
			return err
		})
	return p
}

// record stores the outcome of one attempt to publish to one publisher. The outcomes Published and Failed are final.
func (c *Coordinator) record(ctx context.Context, g cluster.RoleGuard, p *promotion, x *publication, state model.State, detail string) error {
	detail = store.Text(detail, maxDetail)
	err := c.write(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.publications SET state = $3, open = $3 = 'Unknown', attempts = attempts + 1, detail = $4,
			       retry_at = coordination.clock() + make_interval(secs => nullif($5::float8, 0))
			WHERE promotion_id = $1 AND publisher = $2 AND open`, p.pointer.Promotion, x.Name, state, detail, x.pause.Seconds())
	})
	if err != nil {
		return fmt.Errorf("record publication %s: %w", x.Name, err)
	}
	x.State, x.Detail = state, detail
	x.Attempts++
	c.metrics.publications.WithLabelValues(x.Name, string(state)).Inc()
	if state != model.Published {
		c.cfg.Logger.Warn("a publication did not succeed", "promotion", p.pointer.Promotion, "publisher", x.Name, "state", state, "err", detail)
	}
	return nil
}

// decideSQL stores a promotion's final state and writes the audit record. If that state is Published, it also points the channel to the new version.
const decideSQL = `
WITH decided AS (
  UPDATE forge.promotions SET state = $2, reason = $3 WHERE id = $1 AND state = 'Promoting' RETURNING *),
advanced AS (
  UPDATE forge.channels c SET version = d.version, seq = d.seq FROM decided d
   WHERE d.state = 'Published' AND (c.project, c.name) = (d.project, d.channel)),
audited AS (
  INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
  SELECT d.finished_at, d.requested_by, 'release.publish', 'channel/' || d.project || '/' || d.channel, lower(d.state),
         format('promotion %s: %s -> %s', d.id, coalesce(d.previous, 'none'), d.version) || coalesce(': ' || nullif(d.reason, ''), ''), $4, d.epoch
    FROM decided d)
SELECT coalesce((SELECT extract(epoch FROM finished_at - requested_at)::float8 FROM decided), 0)`

// closeSQL closes the publications that are still open when a promotion fails. $2 lists the publishers
// that may already point to the new release; their state becomes Unknown.
const closeSQL = `
UPDATE forge.publications SET open = false,
       state = CASE WHEN publisher = ANY ($2) THEN 'Unknown' ELSE 'Pending' END,
       detail = CASE WHEN publisher = ANY ($2) THEN detail ELSE 'skipped because the promotion failed' END
 WHERE promotion_id = $1 AND open`

// decide stores the promotion's final state: Published if reason is empty, and Failed otherwise.
func (c *Coordinator) decide(ctx context.Context, g cluster.RoleGuard, p *promotion, reason string) error {
	state := model.Published
	if reason != "" {
		state = model.Failed
	}
	var seconds float64
	err := c.write(ctx, g, func(b *pgx.Batch) {
		b.Queue(lockChannelSQL, p.pointer.Project, p.pointer.Channel)
		if state == model.Failed {
			b.Queue(closeSQL, p.pointer.Promotion, p.names(func(x *publication) bool { return x.inDoubt }))
		}
		b.Queue(decideSQL, p.pointer.Promotion, state, reason, g.Owner().String()).QueryRow(func(row pgx.Row) error { return row.Scan(&seconds) })
	})
	if err != nil {
		return fmt.Errorf("record the promotion as %s: %w", state, err)
	}
	if state == model.Published {
		c.cfg.Published()
	}
	c.metrics.promotions.WithLabelValues(string(state)).Inc()
	c.metrics.duration.Observe(seconds)
	c.cfg.Logger.Info("promotion finished", "promotion", p.pointer.Promotion, "channel", p.pointer.Project+"/"+p.pointer.Channel,
		"version", p.pointer.Version, "state", state, "epoch", g.Epoch(), "took", time.Duration(seconds*float64(time.Second)))
	return nil
}

// recorded reports whether the database lists found.Promotion as a started promotion of the channel of.Channel.
func (c *Coordinator) recorded(ctx context.Context, g cluster.RoleGuard, found, of model.Pointer) (known bool, err error) {
	err = c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`SELECT EXISTS (SELECT FROM forge.promotions WHERE id = $1 AND project = $2 AND channel = $3 AND seq IS NOT NULL)`,
			store.Text(found.Promotion, 64), of.Project, of.Channel).QueryRow(func(row pgx.Row) error { return row.Scan(&known) })
	})
	return known, err
}

// write runs a transaction that succeeds only while this coordinator's epoch is current. It then calls Config.Changed, because the transaction
// may have added events.
func (c *Coordinator) write(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error {
	err := c.cfg.Store.Fenced(ctx, g, fill)
	if err == nil {
		c.cfg.Changed()
	}
	return err
}

// names lists the publishers whose publication satisfies the given function.
func (p *promotion) names(match func(*publication) bool) []string {
	names := []string{}
	for _, x := range p.publications {
		if match(x) {
			names = append(names, x.Name)
		}
	}
	return names
}

// unresolved reports whether x is an update of a channel pointer that has neither succeeded nor failed yet. It is always false for a webhook.
func unresolved(x *publication) bool {
	return x.Delivery == model.ByPointer && x.State != model.Published && x.State != model.Failed
}
