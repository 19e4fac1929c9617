// This file probes whether this node can write to PostgreSQL, and tracks since when.

package store

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// minProbeGap is the minimum time between two probes.
const minProbeGap = 100 * time.Millisecond

// minOutage is how long probes must have failed to count as an outage.
const minOutage = 3 * time.Second

// prober runs write probes on its own goroutine, on a timer and on request.
type prober struct {
	cfg     Config
	write   func(context.Context) error
	wake    chan struct{}
	cancel  context.CancelFunc
	running tasks.Children

	mu         sync.Mutex
	ok         bool
	since      time.Time     // when the probe's result (the field "ok") last changed
	last       time.Time     // when the last probe was begun
	took       time.Duration // the duration of the last probe, or 0 if it failed
	lastLogged string        // the result that was logged last
	outageEnd  time.Time     // when the last outage ended, or the zero time
}

func newProber(cfg Config, write func(context.Context) error) *prober {
	return &prober{cfg: cfg, write: write, wake: make(chan struct{}, 1), since: cfg.Now()}
}

// start runs the probe until stop is called. The probe uses the Store, which must be fully initialized by then.
func (p *prober) start() {
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(context.Background())
	p.running.Go(func() { p.run(ctx) })
}

func (p *prober) run(ctx context.Context) {
	interval := p.cfg.ProbeInterval
	gap := min(interval/10, minProbeGap)
	due := time.NewTimer(interval)
	defer due.Stop()
	for kicked := false; ctx.Err() == nil; {
		begun := time.Now()
		p.once(ctx)
		ended := time.Now()
		if kicked {
			// This probe was triggered by a role's periodic write, and the next write should trigger another. So
			// postpone the timer, to avoid probing twice per interval.
			due.Reset(interval + gap - ended.Sub(begun))
		} else {
			due.Reset(min(tasks.Aligned(interval), interval-ended.Sub(begun)))
		}
		select {
		case <-ctx.Done():
		case <-due.C:
			kicked = false
		case <-p.wake:
			kicked = true
		}
		// Limit the rate of probes. During an outage every failed call triggers one, and each probe dials.
		if left := gap - time.Since(ended); left > 0 {
			due.Reset(left)
			select {
			case <-ctx.Done():
			case <-due.C:
			}
		}
	}
}

// once probes PostgreSQL with one write. The result is timestamped with the probe's start, so that it
// does not look fresh if the process was paused during the probe.
func (p *prober) once(ctx context.Context) {
	begun := p.cfg.Now()
	err := tasks.Protect(func() error { return p.write(ctx) })
	if ctx.Err() != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = begun
	p.took = 0
	if err == nil {
		p.took = max(time.Nanosecond, p.cfg.Now().Sub(begun))
	}
	if ok := err == nil; ok != p.ok {
		now := p.cfg.Now()
		if ok && now.Sub(p.since) >= minOutage {
			p.outageEnd = now
		}
		p.ok, p.since = ok, now
	}
	p.logChange(err)
}

// logChange logs the first result and each change of the error code, so that an operator also sees why a database has never
// been usable. The caller must hold mu.
func (p *prober) logChange(err error) {
	now := "writable"
	var coded *cluster.Error
	switch {
	case errors.As(err, &coded):
		now = coded.Code
	case err != nil:
		now = err.Error()
	}
	if now == p.lastLogged {
		return
	}
	p.lastLogged = now
	if err == nil {
		p.cfg.Logger.Info("PostgreSQL is writable")
		return
	}
	p.cfg.Logger.Warn("PostgreSQL is not writable", "err", err)
}

func (p *prober) state() (ok bool, since time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.cfg.Now()
	if stale := p.last.Add(3 * p.cfg.ProbeInterval); p.ok && now.After(stale) {
		return false, now.Sub(stale)
	}
	return p.ok, now.Sub(p.since)
}

// HadOutage reports whether this node has been unable to write for some seconds, either now or until at most `within`
// ago. Rows that must be renewed regularly, such as a heartbeat, may then be outdated.
func (s *Store) HadOutage(within time.Duration) bool { return s.probe.hadOutage(within) }

func (p *prober) hadOutage(within time.Duration) bool {
	if ok, since := p.state(); !ok && since >= minOutage {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cfg.Now().Sub(p.outageEnd) <= within
}

// WriteLatency returns how long the last probe took to write to PostgreSQL, or 0 if it failed.
func (s *Store) WriteLatency() time.Duration {
	s.probe.mu.Lock()
	defer s.probe.mu.Unlock()
	return s.probe.took
}

// kick asks for a probe now; it never blocks.
func (p *prober) kick() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *prober) stop() {
	p.cancel()
	p.running.Wait()
}

// writeProbe checks that PostgreSQL accepts a write. A read would not be enough, because a demoted server or one
// with a full disk still answers reads. If the app and direct connection strings differ, it probes through both.
func (s *Store) writeProbe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*s.cfg.ProbeInterval)
	defer cancel()
	err := s.probeOn(ctx, s.reserved, func(c *pgx.Conn) error {
		if s.cfg.Witness != nil {
			return s.advance(ctx, c)
		}
		_, err := c.Exec(ctx, probeSQL)
		return err
	})
	if err == nil && s.appProbe != nil {
		err = s.probeOn(ctx, s.appProbe, func(c *pgx.Conn) error {
			b := &pgx.Batch{QueuedQueries: s.preamble(s.appProbe)}
			b.Queue(probeSQL)
			return send(ctx, c, b)
		})
	}
	s.recordRefusal(err)
	s.noteSilence(ctx, err)
	return err
}

const probeSQL = "UPDATE coordination.probe SET at = coordination.clock()"

// probeOn runs the health probe f on a connection from p. It differs from Store.use in two ways: it also
// works on a PostgreSQL server that the Store has rejected, and a failure does not trigger another probe.
func (s *Store) probeOn(ctx context.Context, p *pgxpool.Pool, f func(*pgx.Conn) error) error {
	c, err := acquire(ctx, p)
	if err == nil {
		// The connection is released after a panic too, because the prober recovers from panics and keeps running.
		defer func() { s.release(p, c, err) }()
		err = f(c.Conn())
	}
	return explain(err)
}
