// This file shows what a rollout's commands print: a migration's output while it runs, and where to find the output of a failure.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// logReadTimeout limits the time spent reading the output of a task, or of a rollout's `before` command.
// Otherwise a slow host or a flood of output could delay the result.
const logReadTimeout = 3 * time.Second

// migrationLog follows the output of a service's `before` command, which typically runs database migrations.
type migrationLog struct {
	view    *rolloutView
	cursors map[string]string // by host; nil while no migration is being followed
}

// show prints the new output of a rollout's migration (its `before` command). Once the migration has finished, it
// prints whatever remains. If reading the log fails, the next call tries again, and the rollout is unaffected.
func (m *migrationLog) show(ctx context.Context, r model.Rollout) {
	i := slices.IndexFunc(r.Phases, func(p model.PhaseStart) bool { return p.Phase == model.Before })
	if i < 0 || m.view.Structured() || m.view.Format == shell.FormatName || r.Phase != model.Before && m.cursors == nil {
		return
	}
	if m.cursors == nil {
		// Show nothing if a host already runs this version. In the log, that service's output could not be told apart from the migration's.
		if slices.ContainsFunc(r.Hosts, func(h model.HostStatus) bool { return h.Version == r.Version }) {
			return
		}
		m.cursors = map[string]string{}
	}
	query := model.LogQuery{Since: r.Phases[i].At}
	if i+1 < len(r.Phases) {
		query.Until = r.Phases[i+1].At
	}
	ctx, cancel := context.WithTimeout(ctx, logReadTimeout)
	defer cancel()
	for _, h := range r.Hosts {
		for more := h.Present; more; {
			more = m.showPage(ctx, r, h.Name, query)
		}
	}
	if r.Phase != model.Before {
		m.cursors = nil
	}
}

func (m *migrationLog) showPage(ctx context.Context, r model.Rollout, host string, query model.LogQuery) (more bool) {
	api, err := m.view.Client(ctx)
	if err != nil {
		return false
	}
	logs, err := api.SearchServiceLog(ctx, r.Environment, host, query, 0, m.cursors[host])
	if err != nil || len(logs.Hosts) != 1 || !logs.Hosts[0].Paged || logs.Hosts[0].Error != "" {
		return false
	}
	page := logs.Hosts[0]
	for _, line := range page.Lines() {
		if line.Version != r.Version || line.Process != "" {
			continue
		}
		if m.view.drawn > 0 { // Erase the rollout's progress table. It is redrawn below the new log lines.
			m.view.erase()
			m.view.said = ""
		}
		// The error is ignored, because these lines only show progress.
		_, _ = fmt.Fprintf(m.view.IO.Err, "%s | %s\n", shell.Clean(host), render.CleanLog(line.Text, false))
	}
	m.cursors[host] = page.Next
	return page.More
}

// notLive returns the error for a rollout that did not finish in the expected state.
func notLive(names *versionname.Namer, r model.Rollout) error {
	failure := errNotLive.Because("the rollout finished in the state %s: %s", r.State, r.Reason)
	if r.Receipt != nil && len(r.Receipt.Log) > 0 {
		return failure.Hinted("see: %s%s", logsCommand(r), undoHints(names, r))
	}
	return failure.Hinted("see: forgeyard env status %s%s", r.Environment, undoHints(names, r))
}

// logsCommand returns the command that prints all output since a rollout was requested. It begins a little earlier, because
// the clocks of the database and the hosts may differ.
func logsCommand(r model.Rollout) string {
	since := slices.MinFunc([]time.Time{r.RequestedAt, time.Now()}, time.Time.Compare).Add(-time.Minute)
	return fmt.Sprintf("forgeyard env logs %s --since %s", r.Environment, since.UTC().Format(time.RFC3339))
}
