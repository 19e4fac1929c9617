// This file synchronizes this daemon's connected hosts with PostgreSQL. A single transaction stores
// all their connection states and reports, and reads their orders.

package gateway

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	poll = time.Second
	// seenEvery is how often the gateway records that a host's connection is alive. It is well below the
	// 10 s after which the SQL function forge.host_present considers the host gone.
	seenEvery = 3 * time.Second
	// outage is how long a daemon keeps hosts connected while it cannot reach PostgreSQL. It then disconnects them, so that they try another daemon.
	outage = 5 * time.Second
	// stalledAfter is how long one pass of Run may take before the actor's status shows it as stalled.
	stalledAfter = 2 * time.Minute
)

// exchanger holds the state of one call of Gateway.Run.
type exchanger struct {
	*Gateway
	seenAt   time.Time
	forgotAt time.Time
	savedAt  time.Time                        // when the request counts were last saved
	rollouts map[string]record.OrderedRollout // the rollouts that the most recently read orders refer to
	suspects suspects
	// whereabouts holds the facts of the directories that were sent last.
	whereabouts whereabouts
	// These fields hold the last errors of side operations, whose failure does not block the main
	// transaction. refused comes from storing reports, and withheld from sending orders. unsavedCounts
	// comes from saving request counts, and staleCounts from dropping the counts of deleted environments.
	refused, withheld, unsavedCounts, staleCounts error
}

// Run synchronizes the hosts' links with PostgreSQL until ctx is cancelled: it stores their reports and sends their orders. Without a connected host it does
// nothing.
func (g *Gateway) Run(ctx context.Context) error {
	entry := actors.EntryOf(ctx)
	g.entry.Store(&entry)
	defer entry.Idle() // Mark the entry as idle even after a panic.
	x := &exchanger{Gateway: g, suspects: suspects{}}
	timer := time.NewTimer(poll)
	defer timer.Stop()
	for {
		wake := g.wake.C()
		entry.Busy(stalledAfter)
		busy, err := x.exchange(ctx)
		if err != nil && ctx.Err() == nil {
			actors.Report(ctx, fmt.Errorf("exchange the hosts' reports and desired state: %w", err))
			x.dropLinksInOutage()
			wake = nil // After a failure, ignore wake-ups and retry only when the timer fires.
		} else {
			x.saveCounts(ctx)
			busy = x.forgetDeleted(ctx) || busy
			actors.Report(ctx, x.gravestFailure())
		}
		entry.Idle()
		timer.Stop()
		if busy {
			timer.Reset(poll)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case <-timer.C:
		}
	}
}

// gravestFailure returns the most serious of the exchanger's current errors, or nil. An actor's status has room for only one.
func (x *exchanger) gravestFailure() error {
	switch {
	case x.refused != nil:
		return x.refused
	case x.withheld != nil:
		return x.withheld
	case x.unsavedCounts != nil:
		return x.unsavedCounts
	}
	return x.staleCounts
}

func (x *exchanger) dropLinksInOutage() {
	if ok, since := x.Store.Writable(); ok || since < outage {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, l := range x.links {
		l.end()
	}
}

type hostRow struct {
	Name         string   `json:"name"`
	Link         string   `json:"link"`
	Build        string   `json:"build"`
	KeeperError  string   `json:"keeper_error"`
	New          bool     `json:"new"`
	Capabilities []string `json:"capabilities"`

	Disks   []model.Disk `json:"disks"`
	Expires time.Time    `json:"expires,omitzero"`

	Readiness *wire.Readiness `json:"readiness,omitempty"`
	Usage     *model.Usage    `json:"usage,omitempty"`
}

func (l *link) row(readiness *wire.Readiness) hostRow {
	h := hostRow{
		l.host, l.id, l.build, l.keeperError, !l.registered, l.capabilities, l.disks, l.expires, readiness, l.usage,
	}
	if l.outdated() {
		h.KeeperError = cmp.Or(h.KeeperError, "its keeper is too old to get orders")
		h.Capabilities = append(slices.Clip(h.Capabilities), model.OutdatedKeeper)
	}
	return h
}

type reportRow struct {
	Host   string      `json:"host"`
	Link   string      `json:"link"`
	Report wire.Report `json:"report"`
	Idle   bool        `json:"idle"`
}

// hostsSQL records each host's current connection. A newer connection replaces the stored one. An
// older one, which a paused daemon may still hold, changes nothing.
const hostsSQL = `
WITH given AS (SELECT * FROM jsonb_to_recordset($1)
  AS g(name text, link text, build text, keeper_error text, new boolean, capabilities text[], disks jsonb, expires timestamptz, readiness jsonb,
       usage jsonb))
INSERT INTO forge.hosts AS h (name, link, node, build, keeper_error, last_seen, capabilities, disks, disks_link, certificate_expires, readiness, readiness_link,
                              usage, usage_link)
SELECT g.name, g.link, $2, g.build, g.keeper_error, coordination.clock(), g.capabilities, g.disks, g.link, g.expires,
       g.readiness, CASE WHEN g.readiness IS NOT NULL THEN g.link END, g.usage, CASE WHEN g.usage IS NOT NULL THEN g.link END
  FROM given g ORDER BY g.name
ON CONFLICT (name) DO UPDATE SET link = excluded.link, node = excluded.node, build = excluded.build, keeper_error = excluded.keeper_error,
   disks = excluded.disks, disks_link = excluded.disks_link, certificate_expires = excluded.certificate_expires,
   readiness = coalesce(excluded.readiness, h.readiness), readiness_link = excluded.readiness_link,
   usage = coalesce(excluded.usage, h.usage), usage_link = coalesce(excluded.usage_link, h.usage_link),
   capabilities = CASE WHEN excluded.keeper_error = '' OR '` + model.OutdatedKeeper + `' = ANY (excluded.capabilities)
                       THEN excluded.capabilities ELSE h.capabilities END,
   last_seen = CASE WHEN excluded.keeper_error = '' OR h.last_seen IS NULL THEN excluded.last_seen ELSE h.last_seen END
 WHERE h.link = excluded.link OR (SELECT g.new FROM given g WHERE g.name = h.name)`

// reportsSQL stores the hosts' reports. If a host reports that it does not run an environment, that is
// stored only if the database already has an order or a report for that host and environment.
const reportsSQL = `
INSERT INTO forge.host_reports (environment, host, report)
SELECT r.report->>'environment', r.host, r.report FROM jsonb_to_recordset($1) AS r(host text, link text, report jsonb, idle boolean)
  JOIN forge.hosts h ON (h.name, h.link) = (r.host, r.link)
 WHERE NOT r.idle OR (r.host, r.report->>'environment') IN (SELECT host, environment
   FROM forge.host_orders UNION ALL SELECT host, environment FROM forge.host_reports)
 ORDER BY 2, 1
ON CONFLICT (host, environment) DO UPDATE SET report = excluded.report, reported_at = excluded.reported_at`

// batch holds the host reports, connections and disconnections to be stored in one database transaction.
type batch struct {
	links   map[string]*link
	hosts   []hostRow
	reports []reportRow
	ended   []string
	news    bool // the batch has changes that concern the coordinator

	needsPeers   bool // needsPeers is true if a host needs to know which other hosts are ready, because one of its services is not serving.
	newReadiness bool // newReadiness is set if a host's readiness has changed. That host is waiting for a new peer list, which acknowledges the change.
}

func (x *exchanger) take() batch {
	x.mu.Lock()
	defer x.mu.Unlock()
	b := batch{links: maps.Clone(x.links), ended: x.ended, news: x.ended != nil}
	x.ended = nil
	renew := time.Since(x.seenAt) >= seenEvery
	if renew {
		x.seenAt = time.Now()
	}
	for _, l := range b.links {
		changed := !l.registered || l.keeperNews
		readiness, newReadiness := l.readiness.take()
		if changed || renew || newReadiness {
			b.hosts = append(b.hosts, l.row(readiness))
			l.usage = nil // If the transaction fails, this usage measurement is dropped, because the host soon sends a new one.
		}
		if readiness != nil && readiness.NeedsPeers() {
			b.needsPeers, b.newReadiness = true, b.newReadiness || newReadiness
		}
		for _, r := range l.unsaved {
			b.reports = append(b.reports, reportRow{l.host, l.id, r, r.Idle()})
		}
		b.news, l.keeperNews = b.news || changed || len(l.unsaved) > 0, false
		clear(l.unsaved)
	}
	return b
}

// giveBack puts the reports that could not be stored back into the queue, unless newer ones have arrived.
func (x *exchanger) giveBack(b batch) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended, x.seenAt = append(x.ended, b.ended...), time.Time{}
	// Cap the list of closed host connections that are waiting to be recorded. Dropping the oldest is safe, because their database records expire.
	x.ended = x.ended[max(0, len(x.ended)-4096):]
	for _, r := range b.reports {
		if _, newer := b.links[r.Host].unsaved[r.Report.Environment]; !newer {
			b.links[r.Host].unsaved[r.Report.Environment] = r.Report
		}
	}
}

// exchange runs one transaction, and reports whether another one is needed later.
func (x *exchanger) exchange(ctx context.Context) (busy bool, err error) {
	b := x.take()
	if len(b.links) == 0 && b.ended == nil {
		x.refused, x.withheld = nil, nil
		return false, nil
	}
	stored := false
	defer func() { // Requeue the batch if it was not stored, even after a panic, because hosts do not resend their reports.
		if !stored {
			x.giveBack(b)
		}
	}()
	names := slices.Collect(maps.Keys(b.links))
	shared, apart := x.suspects.split(b.reports)
	var orders []record.Order
	var peers []peerRow
	var where whereabouts
	var holders []struct{ Host, Link string }
	unreadable := map[string]error{} // by environment
	err = x.Store.Batch(ctx, func(q *pgx.Batch) {
		query.PlanOnce(q)
		if b.needsPeers {
			// Read the other hosts' state before writing. In the opposite order, two daemons could each miss the
			// other's uncommitted write, and both let their hosts leave the load balancer.
			query.Structs(q, &peers, peersSQL)
		}
		if b.hosts != nil {
			q.Queue(hostsSQL, b.hosts, x.Node.String())
		}
		if b.ended != nil {
			q.Queue(`UPDATE forge.hosts SET link = NULL
				WHERE name IN (SELECT name FROM forge.hosts WHERE link = ANY ($1) FOR NO KEY UPDATE SKIP LOCKED)`, b.ended)
		}
		if shared != nil {
			q.Queue(reportsSQL, shared)
		}
		query.Structs(q, &holders, `SELECT name, coalesce(link, '') FROM forge.hosts WHERE name = ANY ($1)`, names)
		record.QueueReadable(q, unreadable, "a host's order", &orders, record.OrdersSQL+`WHERE host = ANY ($1)`, names)
		where.queue(q)
	})
	if err != nil {
		x.suspects.add(shared, err)
		return true, err
	}
	x.refused = x.storeApart(ctx, b.links, apart)
	stored = true
	if b.news {
		x.Bus.Notify(events.Rollouts)
	}
	if orders, err = x.withoutAwaiting(ctx, b.links, orders); err == nil {
		err = x.readRollouts(ctx, orders, unreadable)
	}
	x.withheld = nil
	if len(unreadable) > 0 {
		name := slices.Min(slices.Collect(maps.Keys(unreadable)))
		x.withheld = fmt.Errorf("send the desired state of %s: %w", name, unreadable[name])
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	holder := map[string]string{}
	for _, h := range holders {
		holder[h.Host] = h.Link
	}
	for _, l := range b.links {
		// Close the connection unless the database lists it as the host's current one. A mismatch means that the host has
		// reconnected, or that the database was replaced. No report is lost, because a host resends them all on each new connection.
		l.registered = true
		if holder[l.host] != l.id {
			l.end()
		}
	}
	if err == nil {
		x.deliver(b.links, orders, unreadable)
	}
	x.deliverDirectories(b.links, where)
	if b.needsPeers {
		deliverPeers(b.links, peers)
	}
	if b.newReadiness {
		x.wake.Notify()
	}
	return true, err
}

// readRollouts loads the rollouts that the hosts' orders refer to, unless they are already cached, and evicts
// those that no order refers to. If a rollout cannot be decoded, its environment is added to "unreadable".
func (x *exchanger) readRollouts(ctx context.Context, orders []record.Order, unreadable map[string]error) error {
	needed, missing := map[string]record.OrderedRollout{}, map[string]string{} // missing maps the id of each rollout that must be read to its environment
	for _, o := range orders {
		for _, id := range []string{o.Wanted.Live, o.Wanted.Rollout, o.Wanted.Dormant} {
			if _, seen := needed[id]; id != "" && !seen {
				if needed[id] = x.rollouts[id]; needed[id].ID == "" || needed[id].Revision != nil && needed[id].Revision.Unresolved() {
					missing[id] = o.Environment
				}
			}
		}
	}
	var found []record.OrderedRollout
	if len(missing) > 0 {
		err := x.Store.Batch(ctx, func(b *pgx.Batch) {
			record.QueueReadable(b, unreadable, "a rollout", &found, `SELECT id, environment, coalesce(instance, ''), `+record.RevisionSQL+`, policy, restore,
				progress->'other_ports' FROM forge.rollouts r WHERE id = ANY ($1)`, slices.Collect(maps.Keys(missing)))
		})
		if err != nil {
			return err
		}
	}
	for _, r := range found {
		needed[r.ID] = r
		delete(missing, r.ID)
	}
	for _, environment := range missing {
		if unreadable[environment] == nil {
			return pgx.ErrNoRows
		}
	}
	x.rollouts = needed
	return nil
}

// deliver queues the orders that have not been sent to their hosts yet. The caller holds the mutex.
//
// It sends nothing about an unreadable environment, which then keeps running unchanged. An order without its rollout would stop the service.
func (x *exchanger) deliver(links map[string]*link, orders []record.Order, unreadable map[string]error) {
	ordered := map[[2]string]bool{}
	for _, o := range orders {
		ordered[[2]string{o.Host, o.Environment}] = true
		l := links[o.Host]
		if l.answered && !l.outdated() && l.stamps[o.Environment] != o.Stamp && unreadable[o.Environment] == nil {
			if order := o.Wire(x.rollouts); l.understands(order) {
				l.stamps[o.Environment] = o.Stamp
				l.send(wire.ToHost{Order: order})
			}
		}
	}
	for _, l := range links {
		if !l.greeted {
			l.greeted = true
			l.send(wire.ToHost{})
		}
		if l.outdated() {
			continue
		}
		if l.answered && !l.complete {
			l.complete = true
			l.send(wire.ToHost{Complete: true})
		}
		for name := range l.idle {
			if !ordered[[2]string{l.host, name}] && unreadable[name] == nil {
				delete(l.idle, name)
				delete(l.stamps, name)
				l.send(wire.ToHost{Forget: name})
			}
		}
	}
}

// understands reports whether the connected keeper has every capability that the order needs. The same
// check is made when a rollout starts, but it cannot cover hosts that connect or get their labels later.
func (l *link) understands(o *wire.Order) bool {
	var needs []wire.Capability
	if o.Live.Instance != nil {
		needs = wire.Needs(o.Live.Instance.Revision)
	}
	if o.Rollout != nil {
		needs = append(needs, wire.Needs(o.Rollout.Candidate.Revision)...)
	}
	return wire.Missing(l.capabilities, needs...) == nil
}
