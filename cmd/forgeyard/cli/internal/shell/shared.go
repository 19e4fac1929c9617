// This file holds helpers that commands of several areas use: notes, times, and the names of runs and nodes.

package shell

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
)

func Entries(n int) string {
	if n == 1 {
		return "entry"
	}
	return "entries"
}

// NodeNames returns the names of the fleet's nodes by id. The result is empty if they cannot be read.
func (a *App) NodeNames(ctx context.Context) map[string]string {
	names := map[string]string{}
	if l, err := Call(ctx, a, (*client.Client).Members); err == nil {
		for _, m := range l.Members {
			names[m.Node.String()] = m.Name
		}
	}
	return names
}

// NodeName returns a node's display name, or its id if no name is known.
func (a *App) NodeName(ctx context.Context, id string) string {
	if id == "" || a.Structured() || a.Format == FormatName {
		return id
	}
	return Named(a.NodeNames(ctx), id)
}

func Named(names map[string]string, id string) string {
	if name := names[id]; name != "" {
		return name
	}
	return id
}

// StepUp is a cobra hook for commands that need administrator access. Unless --endpoint is given, it
// takes the endpoints from $FORGEYARD_STEP_UP_ENDPOINTS.
func (a *App) StepUp(*cobra.Command, []string) {
	if len(a.endpoints) == 0 {
		a.endpoints = strings.FieldsFunc(a.IO.Getenv("FORGEYARD_STEP_UP_ENDPOINTS"), func(r rune) bool { return r == ',' })
	}
}

// APIVersion is the API version stated at the top of every JSON document that a command prints.
const APIVersion = "forgeyard.dev/v1"

// Load reads the configuration in the same way as a daemon does. The parameter file acts as the value of --config.
func (a *App) Load(ctx context.Context, file string) (*config.Loaded, error) {
	return UntilInterrupted(ctx, func() (*config.Loaded, error) {
		return config.Load(config.Options{File: file, Environ: a.IO.Environ, Search: config.SearchPath()})
	})
}

// Labelled prints pairs of label and value, and skips those whose value is empty.
func (p *Painter) Labelled(facts [][2]string) {
	for _, f := range facts {
		if f[1] != "" {
			p.Hanging(14, "  %-11s %s", f[0], f[1])
		}
	}
}

// runIDLength is the length of a run's id, a ULID.
const runIDLength = 26

// RunID finds a run by its id, by a unique prefix of its id, or by name. Names are looked up only among the newest runs.
func (a *App) RunID(ctx context.Context, given string) (string, error) {
	given = strings.TrimPrefix(given, "run/")
	if len(given) == runIDLength {
		return strings.ToUpper(given), nil
	}
	l, err := Call1(ctx, a, (*client.Client).Runs, client.RunFilter{Page: client.Page{Limit: runner.MaxList}})
	if err != nil {
		return "", err
	}
	var found []string
	for _, r := range l.Runs {
		if r.Name == given || given != "" && strings.HasPrefix(r.ID, strings.ToUpper(given)) {
			found = append(found, r.ID)
		}
	}
	switch len(found) {
	case 0:
		return "", Usagef("list them with: forgeyard run list", "none of the newest %d runs has the id or name %q", runner.MaxList, given)
	case 1:
		return found[0], nil
	}
	return "", Usagef("give more of the id", "%q is ambiguous; it matches %s%s", given, strings.Join(found[:min(len(found), 5)], ", "), More(len(found)-5))
}

func Stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05Z") }

// StampOr formats t, or returns the given fallback text if t is nil.
func StampOr(t *time.Time, otherwise string) string {
	if t == nil {
		return otherwise
	}
	return Stamp(*t)
}

// Note writes a line for the user, and ignores write errors.
func (a *App) Note(format string, args ...any) {
	text := Clean(a.Advice(fmt.Sprintf(format, args...)))
	_, _ = fmt.Fprintln(a.IO.Err, render.Prose(text, a.IO.ErrWidth))
}

// Structured reports whether the output format is JSON or YAML.
func (a *App) Structured() bool { return a.Format == formatJSON || a.Format == FormatYAML }

// NoteNames shows the first few names, if there are any. format has one %s for them.
func (a *App) NoteNames(format string, names []string) {
	if len(names) > 0 {
		a.Note(format, FirstNames(names))
	}
}

// FirstNames lists the first few names, and counts the others.
func FirstNames(names []string) string {
	const shown = 5
	return strings.Join(names[:min(len(names), shown)], ", ") + More(len(names)-shown)
}

func More(n int) string {
	if n <= 0 {
		return ""
	}
	return fmt.Sprintf(" and %d more", n)
}
