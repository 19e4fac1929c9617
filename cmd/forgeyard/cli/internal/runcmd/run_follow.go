// This file follows a run until it finishes. It shows the progress and why the run waits, and maps the result to an exit code.

package runcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// progress reports a run's progress on standard error, without repeating itself.
type progress struct {
	app   *app
	quiet bool // omit the progress counts, because the job log is being printed
	said  string
	since time.Time // when the run last changed
	asked time.Time // when the reason for waiting was last fetched
	shown time.Time // when the counts were last shown
	why   string
}

// tell prints what has changed. If nothing changes for a while, it prints why the run is waiting.
func (p *progress) tell(ctx context.Context, d model.RunDocument) {
	c := d.Counts
	now := fmt.Sprintf("run %s: %d queued, %d running, %d done", d.ID, c.Blocked+c.Queued+c.Backoff, c.Leased, c.Total()-c.Open())
	if now != p.said {
		p.said, p.since, p.why = now, time.Now(), ""
		if !p.quiet && (c.Total() <= allRowsUpTo || time.Since(p.shown) > 2*time.Second) {
			p.shown = time.Now()
			p.app.Note("%s", now)
		}
		return
	}
	if c.Leased > 0 || c.Open() == 0 || time.Since(p.since) < shell.SilentFor || time.Since(p.asked) < 5*time.Second {
		return
	}
	p.asked = time.Now()
	if why := p.app.waitsFor(ctx, d.ID); why != "" && why != p.why {
		p.why = why
		p.app.Note("waiting: %s", why)
	}
}

// waitsFor returns the first reason why the run's first waiting job has not started, or "" if that is unknown.
func (a *app) waitsFor(ctx context.Context, run string) string {
	w, err := shell.Call1(ctx, a.App, (*client.Client).WhyRun, run)
	if err != nil {
		return ""
	}
	for _, j := range w.Jobs {
		for _, r := range j.Reasons {
			return j.Job + ": " + r.Message
		}
	}
	return ""
}

// wait waits for a run to finish without showing its logs, and then prints it. Ctrl-C leaves the run running.
func (a *app) wait(ctx context.Context, d model.RunDocument) error {
	d, err := a.await(ctx, d, "")
	if err == nil {
		err = a.Print(runResult(d, ""))
	}
	if err != nil {
		return err
	}
	return endOf(d)
}

// await shows a run's progress until it has finished, or until the named job has.
func (a *app) await(ctx context.Context, d model.RunDocument, job string) (model.RunDocument, error) {
	tell, p := &progress{app: a}, envops.NewQuickPace()
	hasFinished := func(j model.Job) bool { return j.Name == job && j.State.Ended() }
	for (d.State == model.RunRunning || d.State == "") && !slices.ContainsFunc(d.Jobs, hasFinished) {
		tell.tell(ctx, d)
		t := time.NewTimer(p.Next)
		select {
		case <-ctx.Done():
		case <-t.C:
		}
		t.Stop()
		var next model.RunDocument
		ok, err := p.Look(ctx, func() (err error) { next, err = a.run(ctx, d.ID); return err })
		switch {
		case ctx.Err() != nil:
			a.Note("the run is still in progress; see: forgeyard run show %s", d.ID)
			return d, ctx.Err()
		case err != nil:
			return d, err
		case ok:
			d = next
		}
	}
	return d, nil
}

// endOf returns the error for a finished run, or nil if the run succeeded.
func endOf(d model.RunDocument) error {
	if d.State == model.RunSucceeded {
		return nil
	}
	return &shell.RunFailed{Message: ended(d)}
}

// ended summarizes a finished run in one sentence, with its duration and its jobs' results.
func ended(d model.RunDocument) string {
	text := fmt.Sprintf("run %s %s", d.ID, d.State)
	if d.State == model.RunCancelled {
		text = fmt.Sprintf("run %s was %s", d.ID, d.State)
	}
	var last time.Time
	for _, j := range d.Jobs {
		if j.FinishedAt != nil && j.FinishedAt.After(last) {
			last = *j.FinishedAt
		}
	}
	if last.After(d.SubmittedAt) {
		text += " in " + shell.Span(last.Sub(d.SubmittedAt).Milliseconds())
	}
	if failed := failedText(d.Jobs); failed != "" {
		text += ": " + failed + " failed"
	} else if c := d.Counts; d.State != model.RunSucceeded {
		text += fmt.Sprintf(": %d of %d jobs did not succeed", c.Total()-c.Succeeded, c.Total())
	}
	return text
}

// followLogs streams the logs of a run, and then prints its result. The result goes to standard error, or to standard output for JSON and YAML.
func (a *app) followLogs(ctx context.Context, d model.RunDocument, jobs []string) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	tell := &progress{app: a, quiet: true}
	f := &follower{app: a, client: c, run: d.ID, printer: a.newLogPrinter(d.ID, jobs), note: a.Note, watch: tell.tell}
	d, err = f.toEnd(ctx, d)
	if err != nil {
		if ctx.Err() != nil {
			a.Note("the run is still in progress; follow it with: forgeyard run logs -f %s", d.ID)
		}
		return err
	}
	if a.Structured() {
		err = a.document(d)
	} else {
		p := a.Painter()
		p.Colour, p.Width = p.Colour && a.IO.ErrWidth > 0, a.IO.ErrWidth // Standard error has a width only if it is a terminal.
		drawRun(p, d.Run)
		if len(d.Jobs) > 1 { // Repeat the failed jobs' last lines, because they were interleaved with the output of other jobs.
			drawFailures(p, d.Run)
		}
		_, err = fmt.Fprint(a.IO.Err, strings.TrimRight(p.String(), "\n")+"\n")
	}
	if err != nil {
		return err
	}
	return endOf(d)
}
