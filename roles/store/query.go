// This file runs the queries that need no check of a role's epoch: reads, and writes of columns that belong to no role.

package store

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// withTimeout applies the store's timeout to ctx.
func (s *Store) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, s.cfg.Timeout)
}

// acquire waits for a connection. Its errors are marked to show that nothing was sent to the server.
func (s *Store) acquire(ctx context.Context, p *pgxpool.Pool) (*pgxpool.Conn, error) {
	if refusal := s.Refusal(); refusal != nil {
		return nil, &notSent{refusal}
	}
	// If PostgreSQL is unresponsive, fail API requests immediately, so that the client can try another
	// daemon. Let fenced writes and agents' lease reports wait, so that they survive a short pause.
	if err := s.checkSilence(); err != nil && p == s.app {
		return nil, &notSent{err}
	}
	return acquire(ctx, p)
}

func acquire(ctx context.Context, p *pgxpool.Pool) (*pgxpool.Conn, error) {
	c, err := p.Acquire(ctx)
	if errors.Is(err, errUsePoolerMode) {
		c, err = p.Acquire(ctx)
	}
	if err != nil {
		return nil, &notSent{err}
	}
	return c, nil
}

// release returns a connection to its pool. It closes the connection instead if it is broken or its server
// has become read-only. A pooled connection to a read-only server would look healthy, but fail every write.
func (s *Store) release(p *pgxpool.Pool, c *pgxpool.Conn, err error) {
	if err != nil && broken(err) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		// The connection is discarded even if closing it fails.
		_ = c.Conn().Close(ctx)
		cancel()
		if state(err) == readOnly {
			p.Reset() // Close the pool's other sessions too, because they are all on the same demoted server.
		}
	}
	c.Release()
}

// use runs a function on a pooled connection like withConn, and triggers a probe if the error suggests an outage.
func (s *Store) use(ctx context.Context, p *pgxpool.Pool, f func(context.Context, *pgx.Conn) error) error {
	err := s.withConn(ctx, p, f)
	s.probeIfOutage(err)
	return explain(err)
}

// withConn runs f on a connection from the pool p. The timeout for f starts only after the connection is acquired. Otherwise
// a long wait for the pool could make a write time out with an unknown outcome, which costs the writing role its epoch.
func (s *Store) withConn(ctx context.Context, p *pgxpool.Pool, f func(context.Context, *pgx.Conn) error) error {
	wait, cancelWait := s.withTimeout(ctx)
	c, err := s.acquire(wait, p)
	cancelWait()
	if err != nil {
		return err
	}
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	defer func() { s.release(p, c, err) }() // The connection is released after a panic too. The pool closes a session that is still in a transaction.
	err = f(ctx, c.Conn())
	return err
}

// probeIfOutage triggers a probe if err points to a problem with the server or the network.
func (s *Store) probeIfOutage(err error) {
	var unsent *notSent
	if err != nil && (errors.As(err, &unsent) || broken(err) || state(err) == witnessMissing) {
		s.probe.kick()
	}
}

// Exec runs one statement. After an error, Classify reports whether it was applied.
func (s *Store) Exec(ctx context.Context, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	err = s.use(ctx, s.app, func(ctx context.Context, c *pgx.Conn) (err error) {
		if s.pooled(s.app) {
			b := &pgx.Batch{}
			b.Queue(sql, withoutMode(args)...).Exec(func(t pgconn.CommandTag) error { tag = t; return nil })
			return s.sendBatch(ctx, s.app, c, b)
		}
		if tag, err = c.Exec(ctx, sql, args...); stalePlan(err) { // Retry once, because pgx has now dropped the outdated prepared statement.
			tag, err = c.Exec(ctx, sql, args...)
		}
		if err == nil && writes(sql) {
			s.committed()
		}
		return err
	})
	return tag, err
}

// withoutMode drops a leading pgx.QueryExecMode, which a batch does not take.
func withoutMode(args []any) []any {
	if len(args) > 0 {
		if _, ok := args[0].(pgx.QueryExecMode); ok {
			return args[1:]
		}
	}
	return args
}

// Batch calls fill to queue statements, and runs them in one transaction and one round trip. Results passed to
// the statements' callbacks are valid only if Batch returns nil, because the commit can still fail afterwards.
func (s *Store) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	return s.batch(ctx, s.app, fill)
}

func (s *Store) batch(ctx context.Context, p *pgxpool.Pool, fill func(*pgx.Batch)) error {
	b := &pgx.Batch{}
	fill(b)
	err := s.use(ctx, p, func(ctx context.Context, c *pgx.Conn) error {
		return s.sendBatch(ctx, p, c, b)
	})
	passOnPanic(err)
	return err
}

// LeaseWork is a database handle for storing the agents' lease updates. It has its own connection pool.
type LeaseWork struct{ s *Store }

// LeaseWork returns the database handle for lease updates. It has its own connections, so other queries cannot hold it up.
func (s *Store) LeaseWork() LeaseWork { return LeaseWork{s} }

// Batch is like Store.Batch, but always waits for PostgreSQL's synchronous standby. It waits even if
// the batch changes nothing, as happens when an agent retries a write. See Store.Confirmation.
func (w LeaseWork) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	return w.s.batch(ctx, w.s.leases, w.s.confirming(fill))
}

// send runs a batch as one implicit transaction. If the reply is lost or a callback fails, the transaction may still
// have committed, so every error that does not come from the server is marked as an unknown outcome.
//
// A callback's panic is propagated only after the transaction has finished. Otherwise the transaction could commit
// after the caller's retry has read the rows. If send cannot tell that it has finished, it returns an unknown outcome
// that holds the panic for passOnPanic.
func send(ctx context.Context, c *pgx.Conn, b *pgx.Batch) error {
	results := c.SendBatch(ctx, b)
	err := tasks.Protect(results.Close)
	if p, panicked := err.(*tasks.Panic); panicked {
		for _, q := range b.QueuedQueries {
			q.Fn = nil
		}
		if err = results.Close(); Classify(err) != Unknown {
			panic(p)
		}
		return ErrUnknown.Wrap(errors.Join(p, err), "")
	}
	var planning pgx.ErrPreprocessingBatch
	switch {
	case err == nil || state(err) != "" || pgconn.SafeToRetry(err):
		return err
	case errors.As(err, &planning): // Preparing failed, so the batch was never sent.
		return &notSent{err}
	}
	return ErrUnknown.Wrap(err, "")
}

// passOnPanic re-panics if err wraps a panic that was recovered from a query's callback (see send).
func passOnPanic(err error) {
	if p := (*tasks.Panic)(nil); errors.As(err, &p) {
		panic(p)
	}
}

// withoutPanic turns an error that wraps a panic into text. All work of a role sees why its guard was revoked, and
// would otherwise take that panic for its own.
func withoutPanic(err error) error {
	if p := (*tasks.Panic)(nil); errors.As(err, &p) {
		return ErrUnknown.Wrap(errors.New(p.Error()), "")
	}
	return err
}

// Tx runs f in one READ COMMITTED transaction. It commits if f returns nil, and otherwise rolls back, even if ctx is
// cancelled. f must not call the Store, because it already holds a connection of the same pool.
func (s *Store) Tx(ctx context.Context, f func(ctx context.Context, tx pgx.Tx) error) error {
	return s.use(ctx, s.app, func(ctx context.Context, c *pgx.Conn) error {
		tx, err := c.Begin(ctx)
		if err != nil {
			return err
		}
		defer rollback(ctx, tx) // The rollback does nothing if the transaction has been committed.
		if first := s.preamble(s.app); first != nil {
			if err := tx.SendBatch(ctx, &pgx.Batch{QueuedQueries: first}).Close(); err != nil {
				return err
			}
		}
		if err := f(ctx, tx); err != nil {
			return err
		}
		defer s.committed()
		return tx.Commit(ctx)
	})
}

// Query runs a query. The connection is busy until the rows are closed or read to their end.
func (s *Store) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	ctx, cancel := s.withTimeout(ctx)
	c, err := s.acquire(ctx, s.app)
	if err != nil {
		s.probeIfOutage(err)
		cancel()
		return nil, explain(err)
	}
	r := &rows{}
	r.end = func(err error) {
		s.release(s.app, c, err)
		s.probeIfOutage(err)
		cancel()
		if err == nil && writes(sql) {
			s.committed()
		}
	}
	r.again = func() (err error) {
		r.Rows, r.batch, err = s.startQuery(ctx, c.Conn(), sql, args)
		return err
	}
	panicked := true
	defer func() {
		if panicked { // The caller has no rows to close, so release the connection here. The pool destroys a session that is in the middle of a query.
			c.Release()
			cancel()
		}
	}()
	if err = r.again(); stalePlan(err) {
		err = r.again()
	}
	panicked = false
	if err != nil {
		r.end(err)
		return nil, explain(err)
	}
	return r, nil
}

// startQuery sends a query. Behind a connection pooler, it sends the query as the last statement of a batch, and the caller must close that batch.
func (s *Store) startQuery(ctx context.Context, c *pgx.Conn, sql string, args []any) (pgx.Rows, pgx.BatchResults, error) {
	first := s.preamble(s.app)
	if first == nil {
		r, err := c.Query(ctx, sql, args...)
		return r, nil, err
	}
	b := &pgx.Batch{QueuedQueries: first}
	b.Queue(sql, withoutMode(args)...)
	results := c.SendBatch(ctx, b)
	for range first {
		_, _ = results.Exec() // Ignore the error, because the call of Query below returns it again.
	}
	r, err := results.Query()
	if err != nil {
		_ = results.Close() // The error is ignored, because Close would only return the same one again.
		return r, nil, err
	}
	return r, results, nil
}

// QueryRow runs a query for one row. Scan returns any error, including pgx.ErrNoRows.
func (s *Store) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	r, err := s.Query(ctx, sql, args...)
	return row{rows: r, err: err}
}

// rows wraps pgx.Rows to release the connection once the rows are closed or fully read.
type rows struct {
	pgx.Rows
	batch  pgx.BatchResults // the batch that the rows belong to, or nil
	commit error            // the error of the batch's commit
	again  func() error     // retries the query; set to nil once the caller starts reading rows
	end    func(error)
}

func (r *rows) Next() bool {
	more, again := r.Rows.Next(), r.again
	r.again = nil
	if !more && again != nil && r.batch == nil && stalePlan(r.Rows.Err()) && again() == nil {
		more = r.Rows.Next()
	}
	if !more {
		r.Close()
	}
	return more
}

func (r *rows) Close() {
	r.Rows.Close()
	if r.end == nil {
		return
	}
	if r.batch != nil {
		r.commit = r.batch.Close()
	}
	r.end(r.failure())
	r.end, r.again = nil, nil
}

func (r *rows) Err() error { return explain(r.failure()) }

// failure returns the error of the query, or else that of its commit.
func (r *rows) failure() error {
	if err := r.Rows.Err(); err != nil {
		return err
	}
	return r.commit
}

type row struct {
	rows pgx.Rows
	err  error
}

func (r row) Scan(dest ...any) error {
	if r.err != nil {
		return r.err
	}
	defer r.rows.Close()
	if !r.rows.Next() {
		if err := r.rows.Err(); err != nil {
			return err
		}
		return pgx.ErrNoRows
	}
	scanned := r.rows.Scan(dest...)
	r.rows.Close()
	return errors.Join(scanned, r.rows.Err())
}
