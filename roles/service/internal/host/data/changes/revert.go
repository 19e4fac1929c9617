// This file answers the request for a revert.

package changes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/revert"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Reverter takes back commits.
type Reverter struct {
	Source
	Environment string
	In          io.Reader
	Out         io.Writer
}

// Run answers a request.
func (r Reverter) Run(ctx context.Context, request model.RevertRequest) error {
	var positions []pglog.Position
	for _, text := range request.Commits {
		p, err := parseCommit(text)
		if err != nil {
			return err
		}
		positions = append(positions, p)
	}
	live, err := r.Live()
	if err != nil || len(positions) == 0 {
		return errors.Join(errors.New("a revert needs a commit, and a running server whose WAL is stored"), err)
	}
	commits, err := r.Tuples(ctx, positions) // The list has shown only commits that the bucket has.
	if err != nil {
		return err
	}
	past := func(ctx context.Context, at pglog.Position, database uint32, use func(*pgx.Conn) error) error {
		c := commits[slices.IndexFunc(commits, func(c pglog.Commit) bool { return c.End >= at })]
		moment := restorepoint.Moment{Time: c.Time, History: r.History(), Position: uint64(at)}
		return r.Visit(ctx, moment, func(server pglog.Server) error {
			conn, err := server.Connect(ctx, database)
			if err != nil {
				return err
			}
			defer conn.Close(ctx)
			return use(conn)
		})
	}
	prepared, err := revert.Prepare(ctx, live, commits, past)
	if refusal, ok := errors.AsType[revert.Refusal](err); ok {
		return fmt.Errorf("%w; to read the data yourself: forgeyard env exec -it %s --before %s -- psql",
			refusal, r.Environment, refusal.Commit)
	} else if err != nil {
		return err
	}
	defer prepared.Close()
	return r.apply(ctx, prepared, request)
}

func (r Reverter) apply(ctx context.Context, p *revert.Revert, in model.RevertRequest) error {
	reports := json.NewEncoder(r.Out)
	if in.Asks || in.DryRun {
		trial, err := p.Apply(ctx, in.KeepNewer, false)
		if err == nil {
			err = reports.Encode(trial)
		}
		switch {
		case err != nil || trial.IsRefused || len(trial.Tables) == 0:
			return err
		case in.DryRun:
			return p.WriteSQL(ctx, r.Out)
		case !confirms(ctx, r.In):
			return errors.New("it was not confirmed")
		}
	}
	point, err := r.Point(ctx)
	if err != nil {
		return err
	}
	report, err := p.Apply(ctx, in.KeepNewer, true)
	if report.Point = point.ID(); err != nil {
		return err
	}
	return reports.Encode(report)
}

// confirms waits for the caller's answer. The read ends with the command at the latest.
func confirms(ctx context.Context, in io.Reader) bool {
	answered := make(chan bool, 1)
	go func() {
		var answer [1]byte
		_, _ = in.Read(answer[:]) // An error leaves it empty.
		answered <- answer[0] == 'y'
	}()
	select {
	case yes := <-answered:
		return yes
	case <-ctx.Done():
		return false
	}
}
