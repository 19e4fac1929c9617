// The writability probe: whether this node can write, and for how long it could.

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

// probeRest is the least time between two probes, whoever asks for them.
const probeRest = 100 * time.Millisecond

// prober runs write probes on its own goroutine, on a timer and when kicked.
type prober struct {
	cfg     Config
	write   func(context.Context) error
	hint    chan struct{}
	cancel  context.CancelFunc
	running tasks.Children

	mu    sync.Mutex
	ok    bool
	since time.Time     // when ok took its present value
	last  time.Time     // when the last probe was begun
	took  time.Duration // the last probe; 0 if it failed
	said  string        // what was logged last
}

func newProber(cfg Config, write func(context.Context) error) *prober {
	return &prober{cfg: cfg, write: write, hint: make(chan struct{}, 1), since: cfg.Now()}
}

// start runs the probe until stop. The probe itself uses what it is part of, so
// it is started when that is complete.
func (p *prober) start() {
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(context.Background())
	p.running.Go(func() { p.run(ctx) })
}

func (p *prober) run(ctx context.Context) {
	interval := p.cfg.ProbeInterval
	rest := min(interval/10, probeRest)
	due := time.NewTimer(interval)
	defer due.Stop()
	for kicked := false; ctx.Err() == nil; {
		begun := time.Now()
		p.once(ctx)
		ended := time.Now()
		if kicked {
			// The roles' periodic work kicks once an interval, and its probe stands in for the timed one.
			due.Reset(interval + rest - ended.Sub(begun))
		} else {
			due.Reset(min(tasks.Aligned(interval), interval-ended.Sub(begun)))
		}
		select {
		case <-ctx.Done():
		case <-due.C:
			kicked = false
		case <-p.hint:
			kicked = true
		}
		// Everybody's failure is a hint. While the server is away they all fail, and each probe dials.
		if left := rest - time.Since(ended); left > 0 {
			due.Reset(left)
			select {
			case <-ctx.Done():
			case <-due.C:
			}
		}
	}
}

// once probes and records the answer under the time the question was asked: an
// answer read after a pause must not look fresh.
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
		p.ok, p.since = ok, p.cfg.Now()
	}
	p.say(err)
}

// say logs the first answer and every other one that differs from the one
// before, by its code: an operator must see why a database is of no use also
// when it never was. The caller holds mu.
func (p *prober) say(err error) {
	now := "writable"
	var coded *cluster.Error
	switch {
	case errors.As(err, &coded):
		now = coded.Code
	case err != nil:
		now = err.Error()
	}
	if now == p.said {
		return
	}
	p.said = now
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

// WriteLatency returns how long the last probe took to write to PostgreSQL; 0 if it failed.
func (s *Store) WriteLatency() time.Duration {
	s.probe.mu.Lock()
	defer s.probe.mu.Unlock()
	return s.probe.took
}

// kick asks for a probe now; it never blocks.
func (p *prober) kick() {
	select {
	case p.hint <- struct{}{}:
	default:
	}
}

func (p *prober) stop() {
	p.cancel()
	p.running.Wait()
}

// writeProbe really writes: a full disk or a demoted server fails it, though both still answer reads. It also goes the
// way that work takes, where that is another.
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
	s.noteVerdict(err)
	s.noteSilence(ctx, err)
	return err
}

const probeSQL = "UPDATE coordination.probe SET at = coordination.clock()"

// probeOn is use without its effects on the probe: a refusal does not stop it, and its failure asks for no other probe.
func (s *Store) probeOn(ctx context.Context, p *pgxpool.Pool, f func(*pgx.Conn) error) error {
	c, err := acquire(ctx, p)
	if err == nil {
		defer func() { s.release(p, c, err) }() // also after a panic, which the probe survives
		err = f(c.Conn())
	}
	return explain(err)
}
