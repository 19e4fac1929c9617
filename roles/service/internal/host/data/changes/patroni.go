// This file is the source for a database in the fleet's Patroni. Only a daemon may read that WAL.

package changes

import (
	"bufio"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

type patroni struct {
	workspace.Workspace
	live  pglog.Server
	notes io.Writer
}

// InFleet returns the source of an external database. The daemon's progress goes to `notes`.
func InFleet(w workspace.Workspace, rev model.Revision, notes io.Writer) (Source, error) {
	live, err := w.ServerInFleet(rev)
	return patroni{w, live, notes}, err
}

func (p patroni) Live() (pglog.Server, error) { return p.live, nil }
func (p patroni) History() string             { return "" }

func (p patroni) Point(ctx context.Context) (restorepoint.Moment, error) {
	now := restorepoint.Moment{Time: time.Now().Truncate(time.Microsecond)}
	return now, p.ask(ctx, time.Time{}, wire.Visit{Kind: wire.VisitPoint}, func(a *answer) error {
		_, err := io.Copy(io.Discard, a)
		return err
	})
}

func (p patroni) Relations(ctx context.Context) []pglog.Relation {
	all, _ := p.live.Relations(ctx) // Without them, the list shows the numbers of files.
	return all
}

func (p patroni) Commits(ctx context.Context, s pglog.Search, visit func(pglog.Commit)) (pglog.Searched, error) {
	v := wire.Visit{Kind: wire.VisitCommits, Since: s.Since, Until: s.Until}
	if s.Commit != 0 {
		v.Positions = []uint64{uint64(s.Commit)}
	}
	return p.read(ctx, v, visit)
}

func (p patroni) Tuples(ctx context.Context, at []pglog.Position) (all []pglog.Commit, err error) {
	v := wire.Visit{Kind: wire.VisitTuples}
	for _, position := range at {
		v.Positions = append(v.Positions, uint64(position))
	}
	_, err = p.read(ctx, v, func(c pglog.Commit) { all = append(all, c) })
	for _, position := range at {
		if err == nil && !slices.ContainsFunc(all, func(c pglog.Commit) bool { return c.Start == position }) {
			err = fmt.Errorf("the stored WAL has no commit %s that has changed rows", position)
		}
	}
	return all, err
}

func (p patroni) read(ctx context.Context, v wire.Visit, visit func(pglog.Commit)) (s pglog.Searched, err error) {
	err = p.ask(ctx, time.Time{}, v, func(a *answer) error {
		for items := gob.NewDecoder(a); ; {
			var found pglog.Found
			if err := items.Decode(&found); err != nil || found.Commit == nil {
				s = found.Searched
				return err
			}
			visit(*found.Commit)
		}
	})
	return s, err
}

// Visit gives `use` a server that accepts one connection.
func (p patroni) Visit(ctx context.Context, at restorepoint.Moment, use func(pglog.Server) error) error {
	config, err := pgx.ParseConfig("host=/socket sslmode=disable passfile=/nonexistent")
	if err != nil {
		return err
	}
	client, server := net.Pipe()
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return client, nil }
	var copies tasks.Children
	defer copies.Wait()
	defer client.Close()
	return p.ask(ctx, at.Time, wire.Visit{Kind: wire.VisitSession, Positions: []uint64{at.Position}},
		func(a *answer) error {
			if err := a.fill(); err != nil { // The replay has ended once the daemon has logged in.
				return err
			}
			copies.Go(func() {
				defer server.Close()
				if _, err := pgproto3.NewBackend(server, nil).ReceiveStartupMessage(); err == nil {
					copies.Go(func() { _, _ = io.Copy(a.to, server) }) // The client notices an error of either copy.
					_, _ = io.Copy(server, a)
				}
			})
			return use(pglog.Server{Config: config, Shared: true})
		})
}

func (p patroni) ask(ctx context.Context, at time.Time, v wire.Visit, read func(*answer) error) error {
	v.Name = p.live.Config.Database
	body, err := p.Daemon.Replay(ctx, p.Folder.Environment(), wire.Replay{Time: at, Visit: &v})
	if err != nil {
		return fmt.Errorf("the daemon does not read its WAL: %w", err)
	}
	defer body.Close()
	return read(&answer{lines: json.NewDecoder(bufio.NewReader(body)), to: body, notes: p.notes})
}

// answer reads the data among a daemon's lines.
type answer struct {
	lines *json.Decoder
	to    io.Writer // the daemon's input
	notes io.Writer
	rest  []byte
}

func (a *answer) fill() error {
	for len(a.rest) == 0 {
		var line wire.ReplayLine
		switch err := a.lines.Decode(&line); {
		case err != nil:
			return uplink.ErrLost
		case line.Failure != "":
			return errors.New(line.Note)
		case line.IsLast:
			return io.EOF
		case line.Note != "":
			_, _ = fmt.Fprintln(a.notes, line.Note) // It is only progress.
		}
		a.rest = line.Data
	}
	return nil
}

func (a *answer) Read(p []byte) (int, error) {
	err := a.fill()
	n := copy(p, a.rest)
	a.rest = a.rest[n:]
	return n, err
}
