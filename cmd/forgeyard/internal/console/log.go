// This file implements the log viewer, and decides which lines of an attempt's log a page shows.

package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	logWindow   = 500  // lines on a page
	errorWindow = 1000 // last lines in which an error is looked for
	logLead     = 100  // how many lines are shown before the line that the page jumps to
	hitsListed  = 100
	maxIndexes  = 64

	// haveLogHeader carries the Key of the log lines that an open page already shows, so that a refresh need not send them again.
	haveLogHeader = "Forgeyard-Have-Log"
)

// logIndexes caches the indexes of the most recently viewed logs, by lease ID. Sharing the cache between
// users is safe, because an index is looked up only after the API has let the user read its run.
type logIndexes struct {
	mu     sync.Mutex
	recent []leaseIndex // ordered from least to most recently used
}

type leaseIndex struct {
	lease string
	index *joblog.Index
}

func (c *logIndexes) of(job *model.Job, lease string) *joblog.Index {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := leaseIndex{lease: lease}
	if i := slices.IndexFunc(c.recent, func(x leaseIndex) bool { return x.lease == lease }); i >= 0 {
		found = c.recent[i]
		c.recent = slices.Delete(c.recent, i, i+1)
	} else {
		var steps []string
		for _, s := range job.Steps {
			steps = append(steps, s.Name)
		}
		found.index = joblog.NewIndex(steps)
	}
	c.recent = append(c.recent[max(0, len(c.recent)-maxIndexes+1):], found)
	return found.index
}

// logView is the range of a log's lines that one page shows.
type logView struct {
	joblog.Outline
	First, Last      int
	PickFrom, PickTo int // the range of lines that the URL selects
	Focus            int // the line to scroll to, or 0 for the end
	Parts            []logPart
	Key              string
	Unchanged        bool   // whether the browser already shows these log lines
	Tail             string // the output tail that the agent reported; used if no log is stored
	Query            string
	Hits             joblog.Hits
	Skipped          int // the number of search matches before those on this page
}

// logPart holds the log lines of one step of a job, or the lines before the first step. Lines is empty
// if the step is outside the part of the log that the page shows.
type logPart struct {
	joblog.Step
	Lines []joblog.Line
	Open  bool
}

func (l logView) Earlier() int      { return max(1, l.First-logWindow) }
func (l logView) Picked(n int) bool { return n >= l.PickFrom && n <= l.PickTo }

func (v *visit) log(run string, job *model.Job, attempt *model.Lease) (l logView) {
	ctx, cancel := context.WithTimeout(v.request.Context(), slowTimeout)
	defer cancel()
	read := v.console.logSource(ctx, run, job.Name, attempt.Attempt)
	var err error
	l.Outline, err = v.console.logs.of(job, attempt.ID).Update(read, attempt.LogBytes)
	v.note(err)
	if l.Lines == 0 {
		l.Tail = joblog.Plain(attempt.OutputTail)
		return l
	}
	from, to, _ := strings.Cut(v.query("line"), "-")
	l.PickFrom = min(number(from), l.Lines)
	l.PickTo = max(l.PickFrom, number(to))
	if l.Query = v.query("find"); l.Query != "" {
		l.Skipped, v.still = number(v.query("skip")), true // Do not auto-refresh search results, because each refresh would read the whole log again.
		l.Hits, err = joblog.Search(read, l.Query, l.Skipped, hitsListed)
		v.note(err)
		if l.PickFrom == 0 && len(l.Hits.List) > 0 {
			l.PickFrom, l.PickTo = l.Hits.List[0].Line, l.Hits.List[0].Line
		}
	}
	end := max(1, l.Lines-logWindow+1)
	if attempt.Outcome != model.Failed {
		l.Failure = 0
	} else if l.Failure == 0 {
		last, _ := l.Read(read, max(1, l.Lines-errorWindow+1), l.Lines) // The error is ignored here. It is reported when the lines to display are read.
		l.Failure = l.FirstError(last)
	}
	l.Focus, l.First = cmp.Or(l.PickFrom, l.Failure), end
	if asked := number(v.query("from")); asked > 0 {
		l.First = min(asked, l.Lines)
		if l.Focus = l.PickFrom; l.Focus < l.First || l.Focus >= l.First+logWindow {
			l.Focus = l.First
		}
	} else if v.query("from") == "end" {
		l.Focus = 0
	} else if l.Focus > 0 {
		l.First = min(end, max(1, l.Focus-logLead))
	}
	l.Last = min(l.Lines, l.First+logWindow-1)
	l.Key = fmt.Sprint(attempt.ID, l.Size, l.First, l.PickFrom, l.PickTo, l.Failure)
	if l.Unchanged = v.request.Header.Get(haveLogHeader) == l.Key; l.Unchanged {
		return l
	}
	lines, err := l.Read(read, l.First, l.Last)
	v.note(err)
	if err != nil {
		l.Key = ""
	} else if len(lines) == 0 { // the log has expired since it was indexed
		return logView{Tail: joblog.Plain(attempt.OutputTail)}
	}
	l.divide(lines)
	return l
}

// divide groups the lines by step. Only the last step and the selected one are expanded.
func (l *logView) divide(lines []joblog.Line) {
	opening := joblog.Step{First: 1, Last: l.Lines}
	if len(l.Steps) > 0 {
		opening.Last = l.Steps[0].First - 1
	}
	for _, step := range append([]joblog.Step{opening}, l.Steps...) {
		part := logPart{Step: step, Open: step.Last == l.Lines || l.Focus >= step.First && l.Focus <= step.Last}
		for len(lines) > 0 && lines[0].Number <= step.Last {
			part.Lines, lines = append(part.Lines, lines[0]), lines[1:]
		}
		if step.Name != "" || len(part.Lines) > 0 {
			l.Parts = append(l.Parts, part)
		}
	}
}
