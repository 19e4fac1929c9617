// This file connects env exec and the log of an environment to its database elsewhere.

package keeper

import (
	"context"
	"maps"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// clientRunner gives the commands of env exec the database elsewhere as their default server.
type clientRunner struct{ *process.Runner }

func (r clientRunner) Run(ctx context.Context, rev model.Revision, c process.Command, last *output.Tail) error {
	if rev.External == nil || c.Purpose != process.Exec {
		return r.Runner.Run(ctx, rev, c, last)
	}
	values, err := r.Secrets.Values(rev)
	if err != nil {
		return err
	}
	// With a URL that cannot be used the command still runs, because it may be meant to find out why.
	if db, err := dumps.Open(rev.Service, *rev.External, values[rev.External.URLSecret]); err == nil {
		given := c.Env
		c.Argv, c.Env = db.Client(c.Argv)
		maps.Copy(c.Env, given)
	}
	return r.Runner.Run(ctx, rev, c, last)
}

// queryLog copies the slow queries of a database in the fleet's Patroni into the environment's log. Only the
// environment's loop calls its methods.
type queryLog struct {
	runner *process.Runner
	watch  func(ctx context.Context, url string, report func(text string)) // may be nil

	instance string // the instance whose URL is watched, or ""
	cancel   func()
	watching tasks.Children
}

// follow watches the database of the live instance, which may be nil. It leaves a provider's server alone, where a
// permanent session could keep an idle database from being suspended.
func (l *queryLog) follow(live *wire.Instance) {
	if live != nil && live.ID == l.instance {
		return
	}
	l.stop()
	if live == nil || l.watch == nil || live.Revision.External == nil || live.Revision.External.Disk == "" {
		return
	}
	values, err := l.runner.Secrets.Values(live.Revision)
	if err != nil { // The next event of the loop tries again.
		return
	}
	l.runner.LearnSecrets(*live)
	ctx, cancel := context.WithCancel(context.Background())
	l.instance, l.cancel = live.ID, cancel
	url, source := values[live.Revision.External.URLSecret], output.Source(live.Revision.Version, "server")
	l.watching.Go(func() {
		l.watch(ctx, url, func(text string) { l.runner.Output.Note(source, l.runner.Hide(text)) })
	})
}

func (l *queryLog) stop() {
	if l.instance != "" {
		l.cancel()
		l.watching.Wait()
		l.instance = ""
	}
}
