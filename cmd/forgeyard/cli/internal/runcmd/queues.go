// This file implements forgeyard queues, which shows how many jobs wait, for how long, and for which labels.

package runcmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
)

func (a *app) queuesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "queues", Short: "Show waiting jobs by queue and by required labels", Args: shell.NoArguments,
		Long: "Show how many jobs are waiting, for how long, and which labels they need. Use it to autoscale agents.",
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := shell.Call(c.Context(), a.App, (*client.Client).Queues)
			if err != nil {
				return err
			}
			return a.Print(queuesResult(d))
		},
	}
}

func queuesResult(d model.QueuesDocument) shell.Result {
	var names []string
	for _, q := range d.Queues {
		names = append(names, "queue/"+q.Queue)
	}
	return shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) {
		switch d.Depth {
		case 0:
			p.Line("no job waits; %d running", d.Active)
		case 1:
			p.Line("1 job waits, for %s; %d running", waited(d.OldestWait), d.Active)
		default:
			p.Line("%d jobs wait, the oldest for %s; %d running", d.Depth, waited(d.OldestWait), d.Active)
		}
		for _, g := range d.Groups {
			p.Prose("runs that wait in the concurrency group %s: %d; see: forgeyard run why %s",
				g.Group, g.Runs, g.Next)
		}
		if len(d.Queues) == 0 {
			return
		}
		var rows [][]shell.Cell
		for _, q := range d.Queues {
			rows = append(rows, shell.Cells(q.Queue, fmt.Sprint(q.Depth), waited(q.OldestWait)))
		}
		p.Line("")
		p.Table([]shell.Column{{Head: "QUEUE"}, {Head: "WAITING"}, {Head: "OLDEST"}}, rows)
		drawRest(p, d.MoreQueues, "queues")
		rows = nil
		for _, l := range d.Labels {
			labels := ownLabels(l)
			agents := shell.Plain(fmt.Sprint(l.Agents))
			if l.Agents == 0 {
				agents = p.Bad("0")
			}
			rows = append(rows, append(shell.Cells(labels, fmt.Sprint(l.Depth), waited(l.OldestWait)), agents, shell.Plain(fmt.Sprint(l.Free))))
		}
		p.Line("")
		p.Table([]shell.Column{{Head: "LABELS"}, {Head: "WAITING"}, {Head: "OLDEST"}, {Head: "AGENTS"}, {Head: "FREE SLOTS"}}, rows)
		drawRest(p, d.MoreLabels, "sets of labels")
		for _, l := range d.Labels {
			if l.Cause != "" {
				p.Hanging(2, "%s: %s", ownLabels(l), l.Cause)
			}
		}
	}}
}

// ownLabels lists the labels that the jobs have asked for, without those that the fleet has added.
func ownLabels(l model.LabelDepth) string {
	own, _ := runs.SplitFeatures(l.Labels)
	return cmp.Or(strings.Join(own, ", "), "(any agent)")
}

// drawRest prints a summary of the entries that were omitted from a list.
func drawRest(p *shell.Painter, r *model.Rest, what string) {
	if r == nil {
		return
	}
	p.Prose("and %d more %s: %d waiting, the oldest for %s", r.Count, what, r.Depth, waited(r.OldestWait))
}

func waited(d runs.Duration) string { return shell.Span(time.Duration(d).Milliseconds()) }
