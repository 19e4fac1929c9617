// This file implements Notifier, which carries wake-ups between daemons, on connections of its own and after commit.
//
// NOTIFY inside a transaction that submits, leases or completes would serialise every commit of the database behind one lock; here
// one session per daemon sends coalesced wake-ups for transactions that have already committed.

package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// channel is the one LISTEN channel of the fleet; databases are not shared between fleets.
const channel = "forgeyard"

// probe is the topic of a test notification. A notifier sends it to itself to check that its LISTEN session still works.
const probe = "probe"

// Timing of the notifier.
const (
	sendEvery  = 5 * time.Millisecond // the minimum interval between two NOTIFYs, apart from bursts
	sendBurst  = 8                    // this many NOTIFYs may be sent without delay, because one job causes several in quick succession
	sendBound  = 5 * time.Second
	probeEvery = 10 * time.Second // a session that is silent for 1.5 times this long is replaced
	retryMost  = 5 * time.Second
)

// Sessions opens PostgreSQL connections that bypass any connection pooler, because LISTEN needs a session of its own.
type Sessions interface {
	Session(ctx context.Context) (*pgx.Conn, error)
}

// Notifier connects a bus with those of the other daemons.
type Notifier struct {
	bus   *Bus
	db    Sessions
	self  string // this process's id, by which it recognizes its own notifications
	log   *slog.Logger
	heard atomic.Int64 // when the LISTEN session was last known to be alive, in nanoseconds since Notifier.born
	born  time.Time
	probe time.Duration // how often the LISTEN session is checked; only tests change it
}

// NewNotifier returns a notifier. self must be unique to the process, such as its incarnation id. Call Run to start it.
func NewNotifier(bus *Bus, db Sessions, self string, logger *slog.Logger) *Notifier {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Notifier{bus: bus, db: db, self: self, log: logger, born: time.Now(), probe: probeEvery}
}

// Run sends and listens until ctx is cancelled. It retries while PostgreSQL is unavailable. After reconnecting it wakes
// every subscriber once, because wake-ups may have been lost.
func (n *Notifier) Run(ctx context.Context) error {
	pause := backoff.Pause{First: 100 * time.Millisecond, Limit: retryMost}
	quiet := false
	for ctx.Err() == nil {
		began := time.Now()
		err := n.session(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if time.Since(began) > n.probe {
			pause.Reset()
			quiet = false
		}
		actors.Report(ctx, err)
		if !quiet { // Log only the first failure.
			n.log.Info("event notifications from other daemons are not being received; falling back to polling", "err", err)
			quiet = true
		}
		_ = pause.Sleep(ctx) // The error is ignored, because the loop checks ctx.
	}
	return nil
}

// session uses two PostgreSQL connections, one to listen for notifications and one to send them. It returns when either
// fails. It also returns if the listening connection goes silent, because a half-open connection never reports an error.
func (n *Notifier) session(ctx context.Context) error {
	in, err := n.open(ctx)
	if err != nil {
		return err
	}
	defer closeSession(in)
	out, err := n.open(ctx)
	if err != nil {
		return err
	}
	defer closeSession(out)
	if _, err := in.Exec(ctx, "LISTEN "+channel); err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	actors.Report(ctx, nil)
	n.hear()
	n.bus.wake(Topics()...)
	return actors.Together(ctx,
		actors.Service{Name: "send", Run: func(ctx context.Context) error { return n.send(ctx, out) }},
		actors.Service{Name: "listen", Run: func(ctx context.Context) error { return n.listen(ctx, in) }})
}

func (n *Notifier) open(ctx context.Context) (*pgx.Conn, error) {
	ctx, done := context.WithTimeout(ctx, sendBound)
	defer done()
	c, err := n.db.Session(ctx)
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	return c, nil
}

func closeSession(c *pgx.Conn) {
	ctx, done := context.WithTimeout(context.Background(), time.Second)
	defer done()
	_ = c.Close(ctx) // The connection is discarded even if closing it fails.
}

// listen receives the notifications of other daemons and wakes their subscribers.
func (n *Notifier) listen(ctx context.Context, c *pgx.Conn) error {
	for {
		m, err := c.WaitForNotification(ctx)
		if err != nil {
			return fmt.Errorf("wait for a notification: %w", err)
		}
		n.receive(m.Payload)
	}
}

// receive handles a notification. Its text is untrusted, because any client of the database can send one.
func (n *Notifier) receive(text string) {
	switch from, topics, ok := parse(text); {
	case !ok:
	case from == n.self:
		n.hear() // Our own notification has arrived, so the session is alive.
	default:
		n.bus.wake(topics...)
	}
}

// payload returns the text of a notification, which consists of the sender and the topics.
func payload(self string, topics []string) string { return self + " " + strings.Join(topics, ",") }

func parse(text string) (from string, topics []string, ok bool) {
	from, list, ok := strings.Cut(text, " ")
	return from, strings.Split(list, ","), ok
}

func (n *Notifier) hear() { n.heard.Store(int64(time.Since(n.born))) }

// send publishes the event bus's pending topics as PostgreSQL notifications, batching them for a few
// milliseconds. It also sends a periodic probe, which shows whether the listening connection is still alive.
func (n *Notifier) send(ctx context.Context, c *pgx.Conn) error {
	t := time.NewTicker(n.probe)
	defer t.Stop()
	pace := rate.NewLimiter(rate.Every(sendEvery), sendBurst)
	for {
		topics := []string{probe}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
			if silent := time.Since(n.born) - time.Duration(n.heard.Load()); silent > n.probe+n.probe/2 {
				return errors.New("the listening PostgreSQL session receives no notifications, not even its own probes")
			}
		case <-n.bus.more:
			if topics = n.bus.take(); len(topics) == 0 {
				continue
			}
		}
		if err := n.notify(ctx, c, topics); err != nil {
			return err
		}
		if err := pace.Wait(ctx); err != nil {
			return err
		}
	}
}

func (n *Notifier) notify(ctx context.Context, c *pgx.Conn, topics []string) error {
	ctx, done := context.WithTimeout(ctx, sendBound)
	defer done()
	if _, err := c.Exec(ctx, "SELECT pg_notify($1, $2)", channel, payload(n.self, topics)); err != nil {
		return fmt.Errorf("notify: %w", err)
	}
	return nil
}
