// The source module, and what it gets of the other subsystems.

package daemon

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/runfile"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/scheduler"
	"github.com/forgeyard/forgeyard/roles/source"
)

func (d *Daemon) sourceModule(context.Context) (Module, error) {
	return source.Module(d.host(), source.Config{
		Options: d.out.Source, Forges: d.cfg.Source.Forges, PublicURL: d.cfg.API.PublicURL, Retention: d.cfg.Retention.Runs,
		Runnable: slices.Contains(d.cfg.Roles, fsm.SourceCoordinator), Runs: d.runs, Releases: d.releases, ReadFile: runfile.ReadBuild,
		WhyWaiting: func(ctx context.Context, run string) (string, bool, error) {
			why, err := scheduler.Why(ctx, d.store, d.Scheduler(), run)
			reason, noAgent := why.Summary()
			return reason, noAgent, err
		},
	})
}
