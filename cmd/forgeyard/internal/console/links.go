// This file defines helper methods for the HTML templates. They build links that preserve the page's
// query parameters, and buttons for the actions that the user is permitted.

package console

import (
	"maps"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// button leads to the confirmation of an action.
type button struct {
	Action, Label string
	Fields        map[string]string
	Dangerous     bool
}

// AsDangerous marks a button whose action takes a site down.
func (b button) AsDangerous() button {
	b.Dangerous = true
	return b
}

// Button returns a button for an action. fields holds alternating names and values.
func (v view) Button(action, label string, fields ...string) button {
	b := button{Action: action, Label: label, Fields: map[string]string{}}
	for i := 0; i+1 < len(fields); i += 2 {
		b.Fields[fields[i]] = fields[i+1]
	}
	return b
}

// Rerun returns the button that repeats a run, or nil if the user cannot repeat it now. If the run belongs to a build, the button starts a new build.
func (v view) Rerun(run runPage, label string, fields ...string) *button {
	switch b := run.Build; {
	case b != nil && b.State.Final() && v.MayOn(access.BuildStart, b.Repository):
		return new(v.Button("rerun-build", label, append(fields, "build", b.ID)...))
	case b == nil && run.Counts.Open() == 0 && v.May(access.RunSubmit):
		return new(v.Button("rerun-run", label, append(fields, "run", run.ID)...))
	}
	return nil
}

// With returns this page's URL with query parameters changed. pairs holds alternating names and values, and an empty value removes the parameter.
func (v view) With(pairs ...string) string {
	q := url.Values{}
	maps.Copy(q, v.Query)
	for i := 0; i+1 < len(pairs); i += 2 {
		q.Set(pairs[i], pairs[i+1])
		if pairs[i+1] == "" {
			q.Del(pairs[i])
		}
	}
	return "?" + q.Encode()
}

// JobLink returns a link that selects a job, and keeps the current filter of the job table.
func (v view) JobLink(name string) string {
	return v.With("job", name, "attempt", "", "line", "", "from", "", "find", "", "skip", "") + "#job"
}

// Over returns a copy of v with Data replaced. It lets a template pass data to a nested template without losing the signed-in user.
func (v view) Over(data any) view {
	v.Data = data
	return v
}

// number reads a parameter that is a count or a position. It returns 0 if the text is invalid.
func number(text string) int {
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0
	}
	return int(n)
}

// moment is a time formatted for display, in relative and in exact form.
type moment struct{ Ago, Exact string }

// Ago returns a time for display, relative to the time at which the page is rendered.
func (v view) Ago(t time.Time) moment {
	m := moment{Exact: t.UTC().Format(time.RFC3339)}
	switch d := v.Now.Sub(t); {
	case d < time.Minute:
		m.Ago = "just now"
	case d < time.Hour:
		m.Ago = count(int(d/time.Minute), "minute") + " ago"
	case d < 48*time.Hour:
		m.Ago = count(int(d/time.Hour), "hour") + " ago"
	default:
		m.Ago = count(int(d/(24*time.Hour)), "day") + " ago"
	}
	return m
}

// Took formats the duration from start to end, or to now if end is nil.
func (v view) Took(start time.Time, end *time.Time) string {
	if end == nil {
		end = &v.Now
	}
	return duration(end.Sub(start))
}

func pagePath(collection string, names ...string) string {
	path := "/console/" + collection
	for _, name := range names {
		for part := range strings.SplitSeq(name, "/") {
			path += "/" + url.PathEscape(part)
		}
	}
	return path
}
