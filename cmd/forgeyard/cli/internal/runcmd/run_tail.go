// This file streams the logs of a run's jobs, across their attempts, until all jobs have finished.

package runcmd

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	maxTails = 32 // the maximum number of logs that are streamed at once
	// lostLog is how long to keep waiting for an attempt's log after the job's next attempt has started.
	lostLog = 3 * time.Second
)

// copyLog copies one attempt's log, either until it ends or only as far as it has been written.
func (a *app) copyLog(ctx context.Context, c *client.Client, w io.Writer, l *client.Log) error {
	err := c.CopyLog(ctx, w, l)
	if err == nil && l.Short {
		a.Note("the log of %s is incomplete, because its agent has not uploaded the rest; to see it later: forgeyard run logs %s %s", l.Job, l.Run, l.Job)
	}
	return err
}

// follower streams the logs of a run's jobs until the jobs have finished.
type follower struct {
	app     *app
	client  *client.Client
	run     string
	job     string              // "" for every job
	newest  bool                // begin with the newest attempt of each job, not the first
	strict  bool                // fail if a log cannot be read, instead of continuing without it
	starts  map[attemptOf]int64 // the offset from which each attempt's log is shown, if it is not 0
	printer *logPrinter
	note    func(format string, args ...any) // prints a message for the user on standard error
	watch   func(ctx context.Context, d model.RunDocument)

	tails   map[string]*tail
	running int
	ended   chan *tail
}

// tail is the state of following one job's log.
type tail struct {
	job     string
	attempt int // the attempt that is being shown, or was shown last
	busy    bool
	unread  bool               // whether the attempt's log, or a part of it, could not be read
	later   time.Time          // when a newer attempt than the one being shown was first seen
	drain   context.CancelFunc // stops waiting for more output once the existing log is read
	err     error
}

// toEnd follows the run from the state d until its jobs finish, and returns the final state.
func (f *follower) toEnd(ctx context.Context, d model.RunDocument) (model.RunDocument, error) {
	ctx, cancel := context.WithCancel(ctx)
	f.tails, f.ended = map[string]*tail{}, make(chan *tail)
	defer func() {
		cancel()
		for ; f.running > 0; f.running-- {
			<-f.ended
		}
	}()
	pace := envops.NewQuickPace()
	for {
		f.advance(ctx, d)
		if f.watch != nil {
			f.watch(ctx, d)
		}
		if f.running == 0 && f.over(d) {
			return d, f.missed(d)
		}
		next, err := f.await(ctx, pace)
		if err != nil {
			return d, err
		}
		if next != nil {
			d = *next
		}
	}
}

// await waits until one of the followed logs ends, or until the run has been polled again.
func (f *follower) await(ctx context.Context, p *envops.Pace) (*model.RunDocument, error) {
	t := time.NewTimer(p.Next)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case ended := <-f.ended:
		f.running--
		ended.busy = false
		if f.running == 0 {
			p.Next = 0 // Poll at once, because the run has probably ended together with its last log.
		}
		var failed *client.Error
		if f.strict || !errors.As(ended.err, &failed) {
			return nil, ended.err
		}
		ended.unread = true
		f.note("the log of %s cannot be shown: %s", ended.job, failed.Problem.Message)
		return nil, nil
	case <-t.C:
	}
	var d model.RunDocument
	ok, err := p.Look(ctx, func() (err error) { d, err = f.app.run(ctx, f.run); return err })
	if !ok || err != nil {
		return nil, err
	}
	return &d, nil
}

func (f *follower) wanted(d model.RunDocument) []model.Job {
	if f.job == "" && f.newest {
		return d.Jobs
	} else if f.job == "" { // When following a whole rerun, skip the logs of reused jobs, which the user has already seen.
		return slices.DeleteFunc(slices.Clone(d.Jobs), func(j model.Job) bool { return j.ReusedFrom != "" })
	}
	return slices.DeleteFunc(slices.Clone(d.Jobs), func(j model.Job) bool { return j.Name != f.job })
}

// over reports whether every selected job has ended, and the logs of all its attempts have been shown.
func (f *follower) over(d model.RunDocument) bool {
	wanted := f.wanted(d)
	if (f.job == "" || len(wanted) == 0) && d.State == model.RunRunning {
		return false // This also covers a response with no jobs, which a daemon sends if it stored a new run but could not read it back.
	}
	for _, j := range wanted {
		t := f.tails[j.Name]
		if !j.State.Ended() || j.Attempt > 0 && (t == nil || t.attempt < j.Attempt) {
			return false
		}
	}
	return true
}

// missed handles the jobs whose logs could not be read. For each, it prints the last part of the output, as reported by the agent.
func (f *follower) missed(d model.RunDocument) error {
	for _, j := range f.wanted(d) {
		if t := f.tails[j.Name]; t == nil || !t.unread || len(j.Leases) == 0 {
			continue
		}
		out := f.printer.log(j.Name, j.Attempt)
		_, err := io.WriteString(out, j.Leases[len(j.Leases)-1].OutputTail)
		if err := errors.Join(err, out.Close()); err != nil {
			return err
		}
	}
	return nil
}

// advance starts following each job that has a new log, and stops waiting for attempts that have been superseded.
func (f *follower) advance(ctx context.Context, d model.RunDocument) {
	for _, j := range f.wanted(d) {
		t := f.tails[j.Name]
		if t == nil {
			t = &tail{job: j.Name}
			if f.newest {
				t.attempt = max(0, j.Attempt-1)
			}
			f.tails[j.Name] = t
		}
		switch {
		case t.busy && j.Attempt > t.attempt && t.later.IsZero():
			t.later = time.Now()
		case t.busy && j.Attempt > t.attempt && time.Since(t.later) > lostLog:
			t.drain()
		case !t.busy && j.Attempt > t.attempt && f.running < maxTails:
			f.begin(ctx, t)
		}
	}
}

// begin starts a goroutine that shows the log of a job's next attempt. The method toEnd waits for that goroutine.
func (f *follower) begin(ctx context.Context, t *tail) {
	t.attempt++
	waiting, drain := context.WithCancel(ctx)
	t.busy, t.later, t.drain = true, time.Time{}, drain
	f.running++
	go func() {
		defer drain()
		t.err = f.show(ctx, waiting, t.job, t.attempt)
		f.ended <- t
	}()
}

// show prints one attempt's log as it grows. When the context "waiting" is done, show prints the rest of what is stored so far, and returns.
func (f *follower) show(ctx, waiting context.Context, job string, attempt int) error {
	if attempt > 1 {
		f.note("%s: attempt %d", job, attempt)
	}
	out := f.printer.log(job, attempt)
	l := &client.Log{Run: f.run, Job: job, Attempt: attempt, Offset: f.starts[attemptOf{job, attempt}], Follow: true}
	err := f.app.copyLog(waiting, f.client, out, l)
	if waiting.Err() != nil && ctx.Err() == nil {
		l.Follow = false
		err = f.app.copyLog(ctx, f.client, out, l)
		f.note("%s: attempt %d was lost, and the end of its log may be missing", job, attempt)
	}
	return errors.Join(err, out.Close())
}
