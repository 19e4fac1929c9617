// This file implements forgeyard events: what happens in the fleet, as it happens.

package runcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Event is one event, as -o json and yaml give it: one document per event.
type Event struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	ID         string          `json:"id"` // cursor, for --after
	Event      string          `json:"event"`
	At         time.Time       `json:"at"`
	Run        string          `json:"run,omitempty"`
	Job        string          `json:"job,omitempty"` // the job's id
	Data       json.RawMessage `json:"data,omitempty"`
}

// resyncEvent is the kind of event that marks a gap, because older events are no longer stored.
const resyncEvent = "resync"

// errEventsMissing means that a daemon stopped responding before it had sent all past events.
var errEventsMissing = &access.Fault{
	Code: "FY-EVENT-002", Message: "some events are missing, because they did not arrive before the timeout",
	Hint: "an open transaction in PostgreSQL holds newer events back; wait for them with -f or a longer --timeout",
}

func (a *app) eventsCommand() *cobra.Command {
	var follow bool
	var run, after string
	c := &cobra.Command{
		Use: "events", Short: "Show the fleet's events", Args: shell.NoArguments,
		Long: "Show events. -f follows them until Ctrl-C, and switches daemons without gaps or duplicates.\n" +
			"--run shows those of one run from its beginning, and with -f ends with the run. --after resumes after an event's id,\n" +
			"which -o json shows. At least one of the three is needed.",
		Example: "  forgeyard events -f\n  forgeyard events --run 01JDVW\n  forgeyard events -f -o json",
		RunE: func(c *cobra.Command, _ []string) error {
			if !follow && run == "" && after == "" {
				return shell.Usagef("add -f to follow what happens from now on, or --run RUN", "past events can be shown only for one run")
			}
			stream := client.FleetEvents("", nil)
			if run != "" {
				id, err := a.RunID(c.Context(), run)
				if err != nil {
					return err
				}
				run, stream = id, client.RunEvents(id, nil)
			}
			return a.events(c.Context(), stream.Path, after, run, follow)
		},
	}
	f := c.Flags()
	f.BoolVarP(&follow, "follow", "f", false, "follow until Ctrl-C")
	f.StringVar(&run, "run", "", "only of this run")
	f.StringVar(&after, "after", "", "resume after the event with this id")
	_ = c.RegisterFlagCompletionFunc("run", a.completeRun) // The error is ignored, because this fails only for a flag that does not exist.
	return c
}

func (a *app) events(ctx context.Context, path, after, run string, follow bool) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	if follow {
		err = a.followEvents(ctx, c, path, after, run)
	} else {
		err = a.pastEvents(ctx, c, path, after)
	}
	if ctx.Err() != nil {
		return shell.Verdict{Code: shell.ExitInterrupted} // Ctrl-C is the normal way to stop following.
	}
	return err
}

// errRunEnded stops the event stream when the followed run has finished.
var errRunEnded = errors.New("the run has ended")

// followEvents prints events as they arrive. For a run, it stops once the run has finished and its remaining events are
// printed.
func (a *app) followEvents(ctx context.Context, c *client.Client, path, after, run string) error {
	goOn := func() error {
		if run != "" && a.hasEnded(ctx, run) {
			return errRunEnded
		}
		return nil
	}
	live := &client.Events{Path: path, After: after, Patience: envops.PollPatience, Opened: goOn, Each: func(e client.Event) error {
		if err := a.event(e); err != nil {
			return err
		}
		if state, ok := strings.CutPrefix(e.Kind, "job."); ok && model.JobState(state).Ended() || e.Kind == resyncEvent {
			return goOn()
		}
		return nil
	}}
	if err := c.Events(ctx, live); !errors.Is(err, errRunEnded) {
		return err
	}
	return c.Events(ctx, &client.Events{Path: path, After: live.After, Past: true, Patience: envops.PollPatience, Each: a.event})
}

// pastEvents prints the past events. It fails if the next one does not arrive within the timeout.
func (a *app) pastEvents(ctx context.Context, c *client.Client, path, after string) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var idle *time.Timer // Start the idle timeout only once a daemon has responded. Until then, the API client reports failures with more specific errors.
	opened := func() error {
		if idle == nil {
			idle = time.AfterFunc(a.Timeout, func() { stop(errEventsMissing) })
		}
		return nil
	}
	err := c.Events(ctx, &client.Events{Path: path, After: after, Past: true, Patience: a.Timeout, Opened: opened, Each: func(e client.Event) error {
		idle.Stop() // Stop the idle timer while printing, which may block on a pager.
		defer idle.Reset(a.Timeout)
		return a.event(e)
	}})
	if idle != nil {
		idle.Stop()
	}
	if errors.Is(err, context.Canceled) {
		return context.Cause(ctx)
	}
	return err
}

func (a *app) hasEnded(ctx context.Context, run string) bool {
	d, err := a.run(ctx, run)
	return err == nil && d.State != model.RunRunning
}

// event prints one event.
func (a *app) event(e client.Event) error {
	doc := Event{APIVersion: shell.APIVersion, Kind: "Event", ID: e.ID, Event: e.Kind}
	m, err := e.Decode()
	if err != nil {
		return fmt.Errorf("the event %s cannot be understood: %w", shell.Clean(e.ID), err)
	}
	doc.At, doc.Run, doc.Job, doc.Data = m.At, m.Run, m.Job, m.Data
	if a.Structured() {
		return a.document(doc)
	}
	if a.Format == shell.FormatName {
		_, err := fmt.Fprintln(a.IO.Out, "event/"+shell.Clean(e.ID))
		return err
	}
	if e.Kind == resyncEvent {
		a.Note("some events have been deleted: %s", m.Reason)
		return nil
	}
	p := a.Painter()
	kind := eventKindCell(p, e.Kind)
	p.Hanging(22, "%s  %s%s  %s", shell.Stamp(m.At), kind, strings.Repeat(" ", max(0, 20-len(kind.Text))), strings.TrimSpace(m.Run+"  "+facts(m.Data)))
	_, err = io.WriteString(a.IO.Out, p.String())
	return err
}

func eventKindCell(p *shell.Painter, kind string) shell.Cell {
	if state, ok := strings.CutPrefix(kind, "job."); ok {
		return shell.Cell{Text: kind, Colour: runStateCell(p, state).Colour}
	}
	return shell.Plain(kind)
}

// facts formats an event's data as name=value pairs. They are sorted, except that the job's name comes first.
func facts(data json.RawMessage) string {
	var m map[string]any
	if len(data) == 0 || json.Unmarshal(data, &m) != nil {
		return ""
	}
	var parts []string
	if name, ok := m["name"].(string); ok {
		parts = append(parts, name)
		delete(m, "name")
	}
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if text, ok := m[k].(string); !ok || text != "" {
			parts = append(parts, fmt.Sprintf("%s=%v", k, m[k]))
		}
	}
	return strings.Join(parts, "  ")
}
