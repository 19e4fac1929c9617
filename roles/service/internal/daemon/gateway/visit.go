// This file answers a command's requests about the past of a database in the fleet's Patroni. The WAL there has all
// databases, so the host gets only what concerns the one with its environment's id.

package gateway

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// catchUpLimit is how long a request waits for the bucket to have the present.
const catchUpLimit = 20 * time.Second

// Write sends data among the lines of progress.
func (r replay) Write(p []byte) (int, error) {
	return len(p), r.send(wire.ReplayLine{Data: slices.Clone(p)})
}

func (r replay) send(line wire.ReplayLine) error {
	select {
	case r.lines <- line:
		return nil
	case <-r.ended:
		return context.Canceled
	}
}

func (r replay) visit(ctx context.Context) error {
	var database uint32
	var now time.Time
	err := r.Store.QueryRow(ctx, "SELECT oid, clock_timestamp()"+dumps.OwnedSQL, r.Visit.Name, r.owner.Mark()).
		Scan(&database, &now)
	if errors.Is(err, pgx.ErrNoRows) {
		return errors.New("the fleet's server has no database with the id that the environment's backups write")
	} else if err != nil {
		return err
	}
	switch r.Visit.Kind {
	case wire.VisitDump:
		return r.sendDump(ctx, r.Visit.Name)
	case wire.VisitPoint:
		err = r.awaitStored(ctx, now)
	case wire.VisitSession:
		err = r.lendSession(ctx)
	default:
		err = r.sendCommits(ctx, database)
	}
	if err != nil {
		return err
	}
	return r.send(wire.ReplayLine{IsLast: true})
}

func (r replay) awaitStored(ctx context.Context, at time.Time) error {
	for began := time.Now(); ; {
		state, err := r.FleetLog.State(ctx)
		if err != nil || state.SafeUntil.After(at) {
			return err
		}
		if !state.HasBase || time.Since(began) > catchUpLimit {
			return fmt.Errorf("the bucket does not have the present data: %s", state.Problem)
		}
		if err := backoff.Sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}

func (r replay) sendCommits(ctx context.Context, database uint32) error {
	store, history, err := r.FleetLog.Stored(ctx)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(r, 64<<10)
	out := gob.NewEncoder(buffered)
	send := func(c pglog.Commit) {
		if c, ok := c.In(database); ok {
			_ = out.Encode(pglog.Found{Commit: &c}) // The buffer repeats an error.
		}
	}
	search, positions := pglog.Search{Since: r.Visit.Since, Until: r.Visit.Until}, []pglog.Position(nil)
	for _, p := range r.Visit.Positions {
		search.Commit, positions = pglog.Position(p), append(positions, pglog.Position(p))
	}
	var last pglog.Found
	var commits []pglog.Commit
	if r.Visit.Kind == wire.VisitTuples && len(positions) > 0 {
		commits, err = pglog.ReadTuples(ctx, store, history, positions)
	} else {
		last.Searched, err = pglog.ReadCommits(ctx, store, history, search, send)
	}
	if err != nil {
		return err
	}
	for _, c := range commits {
		send(c)
	}
	return errors.Join(out.Encode(last), buffered.Flush())
}

func (r replay) lendSession(ctx context.Context) error {
	_, history, err := r.FleetLog.Stored(ctx)
	if err != nil || len(r.Visit.Positions) != 1 {
		return errors.Join(err, pglog.ErrNotLogged)
	}
	position := pglog.Position(r.Visit.Positions[0])
	request := pglog.Request{Time: r.Time, History: history.ID, Position: position, Note: r.note}
	return r.FleetLog.Replay(ctx, request, func(ctx context.Context, s pglog.Scratch) error {
		conn, err := pgx.ConnectConfig(ctx, s.Config)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		config := s.Config.Copy()
		config.Database = r.Visit.Name
		if config.User, err = r.admitOwner(ctx, conn, r.Visit.Name, ""); err != nil {
			return err
		}
		return pglog.Server{Config: config}.Lend(ctx, r.out, r)
	})
}
