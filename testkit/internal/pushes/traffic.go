// This file keeps pushing to one repository of a fleet, and checks its builds afterwards.

package pushes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// Traffic pushes to the default branch of a repository on a forge of kind Git.
type Traffic struct {
	repo     *Repo
	file     string
	last     string // the last commit that was pushed; valid once the pushes have ended
	err      error  // valid once the pushes have ended
	stopping atomic.Bool
	done     atomic.Bool
	work     sync.WaitGroup
}

// NewTraffic creates a Git repository below dir. The .forgeyard.yaml of each commit defines one job, which runs argv.
func NewTraffic(t testing.TB, dir, argv string) *Traffic {
	return &Traffic{repo: NewRepo(t, filepath.Join(dir, "app.git")), file: "jobs: {test: {argv: " + argv + "}}"}
}

// Configure adds the forge that holds the repository to a daemon's configuration.
func (t *Traffic) Configure(cfg *config.Config) {
	cfg.Source.Forges = []config.Forge{{Kind: config.GitForge, Name: "local", URL: filepath.Dir(t.repo.Dir), Poll: time.Second}}
}

// Ask sends an API request to the nth daemon. The index wraps around.
type Ask func(ctx context.Context, n int, method, path string, header http.Header, req, resp any) (int, error)

// Start adds the repository, and then pushes at a fixed pace until Stop.
func (t *Traffic) Start(ctx context.Context, ask Ask, every time.Duration) {
	t.work.Go(func() {
		defer t.done.Store(true)
		for n, added := 0, false; ctx.Err() == nil && t.err == nil && !(added && t.stopping.Load()); n++ {
			t.last, t.err = t.repo.commit("refs/heads/main", t.last, Files{".forgeyard.yaml": t.file, "n": fmt.Sprint(n)})
			if !added {
				_, err := ask(ctx, n, http.MethodPost, "/v1/repositories", nil, model.AddRequest{Forge: "local", Name: "app"}, nil)
				added = err == nil
			}
			select {
			case <-ctx.Done():
			case <-time.After(every):
			}
		}
	})
}

// Stop stops pushing commits. It reports whether the last commit has been built and all builds have finished.
func (t *Traffic) Stop(ctx context.Context, c *pgx.Conn) (settled bool) {
	if t.stopping.Store(true); !t.done.Load() {
		return false
	}
	err := c.QueryRow(ctx, `SELECT bool_or(commit = $1) AND bool_and(finished_at IS NOT NULL) IS TRUE FROM forge.builds`, t.last).Scan(&settled)
	return t.err != nil || err == nil && settled
}

// Wait returns when the pushes have ended.
func (t *Traffic) Wait() { t.work.Wait() }

// Verdict checks that no commit was built twice, that each build has exactly one run, and that each
// build's state matches its job's. It returns the number of builds.
func (t *Traffic) Verdict(ctx context.Context, c *pgx.Conn) (builds int, err error) {
	var commits, runs, agreeing int
	err = c.QueryRow(ctx, `
		SELECT count(*), count(DISTINCT b.commit), (SELECT count(*) FROM forge.runs WHERE submitted_by = 'repository:app'),
		       count(*) FILTER (WHERE b.state = (SELECT j.state FROM forge.jobs j WHERE j.run_id = b.run_id))
		  FROM forge.builds b`).Scan(&builds, &commits, &runs, &agreeing)
	if err == nil && (commits != builds || runs != builds || agreeing != builds) {
		err = fmt.Errorf("%d builds of %d commits have %d runs, and %d have their job's result", builds, commits, runs, agreeing)
	}
	return builds, errors.Join(t.err, err)
}
