// This file keeps the receiver of a PostgreSQL's log running beside the service, and reports its state.
//
// A history begins only with a base (base.go). Without a history, the follower drops our slots, which would fill the
// disk. A move or a restore of files brings such a slot along.

package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// baseLate is the age from which the host asks for a base by itself. A backup takes one from pglog.BaseEvery on.
	baseLate = 25 * time.Hour
	// baseRetry is the longest pause after a base that has failed, or that the coordinator has not started.
	baseRetry = 5 * time.Minute
)

// logState is the content of log.json, which is a stored format.
type logState struct {
	Repository string         `json:"repository,omitempty"`
	History    pglog.History  `json:"history,omitzero"`
	Base       pglog.LastBase `json:"base,omitzero"`
	Image      string         `json:"image,omitempty"` // the digest of the image that has written Base, if known
}

func (s logState) hasBase() bool { return s.Base.End != 0 }

// logJob is the goroutine that streams one history of one instance, or that drops the slots.
type logJob struct {
	instance, history string
	receiver          *pglog.Receiver // nil if it drops the slots
	ctx               context.Context
	cancel            context.CancelCauseFunc
	done              chan struct{}
}

var errLogStopped = errors.New("the server has stopped")

// await returns once the bucket has the log up to a position.
func (j *logJob) await(ctx context.Context, p pglog.Position) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(j.ctx, func() { cancel(context.Cause(j.ctx)) })()
	return j.receiver.Await(ctx, p)
}

// follower owns the log of one environment. It is safe for concurrent use.
type follower struct {
	Config
	// open returns the bucket of the log, with the newest secrets.
	open func(context.Context) (pglog.Store, error)
	jobs tasks.Children

	mu        sync.Mutex
	state     logState
	hasSlot   bool           // whether log.json exists, which it does until the last slot is dropped
	ordered   string         // the repository of the order, or ""
	serving   *wire.Instance // the instance whose server runs on the live volumes, or nil
	beginning bool           // whether a base is creating a slot
	job       *logJob        // the last one, even if it has ended
	ended     endOfLog

	safeUntil, behindSince time.Time
	broken, baseProblem    string
	dueAt, retryAt         time.Time
	failures               int
}

// endOfLog is the job that has streamed the data which a restore replaces.
type endOfLog struct {
	rollout string
	job     *logJob // nil if that log cannot restore the data
}

func (f *follower) load() {
	f.mu.Lock()
	defer f.mu.Unlock()
	text, err := os.ReadFile(f.Folder.Log())
	f.hasSlot = err == nil
	if json.Unmarshal(text, &f.state) != nil || !f.state.History.IsValid() { // The log then begins again.
		f.state = logState{}
	}
	f.safeUntil = f.state.Base.At
}

func (f *follower) save(s logState) error {
	text, _ := json.Marshal(s) // Marshal cannot fail for strings, numbers and the present time.
	err := errors.Join(os.MkdirAll(f.Folder.Restic(), 0o700), atomicfile.Write(f.Folder.Log(), text, 0o600))
	if err != nil {
		return err
	}
	f.state, f.hasSlot = s, true
	return nil
}

// follow takes the repository that an order names.
func (f *follower) follow(repository string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ordered = repository
	if f.state.Repository != repository && f.state.History.ID != "" {
		f.giveUp(f.state.History.ID, "")
		f.safeUntil = time.Time{}
	}
}

// giveUp ends a history. The caller holds the mutex.
func (f *follower) giveUp(history, why string) {
	if f.state.History.ID != history {
		return
	}
	f.noteProgress()
	if err := f.save(logState{}); err != nil { // The next keeper finds the slot gone.
		f.state = logState{}
	}
	f.broken = why
	f.steer()
	f.Loop.Wake()
}

// advance follows the service. The receiver outlasts a shutdown of the server, which waits for it.
func (f *follower) advance(facts Facts, mayServe bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if facts.Stopped {
		f.serving = nil
	} else if mayServe && facts.Base != nil {
		f.serving = facts.Base
	}
	f.steer()
}

// steer starts the job that the state needs, and cancels any other. The caller holds the mutex.
func (f *follower) steer() {
	i, last := f.serving, f.job
	isWanted := i != nil && !f.beginning && (f.hasSlot || i.Revision.Service.HasLog() && i.Revision.External == nil)
	if last != nil && last.ctx.Err() == nil {
		if isWanted && last.instance == i.ID && last.history == f.state.History.ID {
			return
		}
		last.cancel(errLogStopped)
	}
	if !isWanted {
		return
	}
	server, err := f.serverOf(i.Revision)
	if err != nil {
		f.broken = err.Error()
		return
	}
	f.noteProgress()
	job := &logJob{instance: i.ID, history: f.state.History.ID, done: make(chan struct{})}
	run := func() { f.dropSlots(job.ctx, server) }
	parent := f.Loop.Context()
	if job.history != "" {
		job.receiver = &pglog.Receiver{
			Server: server, History: f.state.History, Open: f.open, Free: f.freeSpace, Changed: f.Loop.Wake,
		}
		run, parent = func() { f.receive(job) }, context.WithoutCancel(parent)
	}
	job.ctx, job.cancel = context.WithCancelCause(parent)
	f.job = job
	f.jobs.Go(func() {
		defer close(job.done)
		if last != nil {
			<-last.done
		}
		run()
	})
}

func (f *follower) freeSpace() (int64, error) { return f.Machine.DiskFree(f.Folder.Volumes()) }

func (f *follower) receive(job *logJob) {
	if err := job.receiver.Run(job.ctx); errors.Is(err, pglog.ErrBroken) {
		f.Logger.Info("a history of the log has ended", "history", job.history, "why", err)
		job.cancel(err)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.giveUp(job.history, err.Error())
	}
}

func (f *follower) dropSlots(ctx context.Context, server pglog.Server) {
	for pause := (backoff.Pause{First: 100 * time.Millisecond, Limit: time.Minute}); server.DropSlots(ctx) != nil; {
		if pause.Sleep(ctx) != nil {
			return
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() == nil {
		f.hasSlot = f.hasSlot && os.Remove(f.Folder.Log()) != nil
	}
}

// close stops the receiver. The service has exited by then.
func (f *follower) close() {
	f.advance(Facts{Stopped: true}, false)
	f.jobs.Wait()
}

// streaming returns the job of the present history, or nil. The caller holds the mutex.
func (f *follower) streaming() *logJob {
	if j := f.job; j != nil && j.receiver != nil && j.history == f.state.History.ID {
		return j
	}
	return nil
}

// noteProgress returns the receiver's status, and remembers up to when the data is safe. The caller holds the mutex.
func (f *follower) noteProgress() (status pglog.Status) {
	if job := f.streaming(); job != nil {
		status = job.receiver.Status()
	}
	if f.state.hasBase() && status.SafeUntil.After(f.safeUntil) {
		f.safeUntil = status.SafeUntil
	}
	return status
}

// noteSwap is called before a restore replaces the volumes.
func (f *follower) noteSwap(rollout string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended.rollout == rollout && f.state.hasBase() {
		f.ended.job = f.streaming()
	}
}

// expectSwap lets the log stand in for a backup of the data that a restore is about to replace, unless the log lacks
// some of it.
func (f *follower) expectSwap(ctx context.Context, rollout string) {
	job, err := f.withBase()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	if tables, err := job.receiver.Server.Unlogged(ctx); err == nil && len(tables) == 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.ended = endOfLog{rollout: rollout}
	}
}

// replacedBy returns the end of the log that has all the data which a restore has replaced.
func (f *follower) replacedBy(rollout string) (_ pglog.Target, found bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended.rollout != rollout || f.ended.job == nil {
		return pglog.Target{}, false
	}
	status := f.ended.job.receiver.Status()
	return pglog.Target{History: f.ended.job.history, Position: status.Stored}, status.Closed
}

var errNoBase = errors.New("the log has no base yet")

// withBase returns the running job of a history that can be restored.
func (f *follower) withBase() (*logJob, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if job := f.streaming(); job != nil && job.ctx.Err() == nil && f.state.hasBase() {
		return job, nil
	}
	return nil, errNoBase
}

// keeps reports whether the host is to store the log of its running server in a repository.
func (f *follower) keeps(b model.Backup) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ordered == b.Repository && f.serving != nil
}

// needsBase reports whether the last base is missing, older than `age`, smaller than the log since, or of another
// image.
func (f *follower) needsBase(age time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isBaseDue(age)
}

func (f *follower) isBaseDue(age time.Duration) bool {
	return f.state.Base.IsDue(f.noteProgress().Stored, age) || f.hasOtherImage()
}

// hasOtherImage reports whether the server's image has changed since the last base. The caller holds the mutex.
func (f *follower) hasOtherImage() bool {
	if f.serving == nil || f.state.Image == "" {
		return false
	}
	running := imageDigest(f.serving.Revision)
	return running != "" && running != f.state.Image
}

// continueOrBegin returns the running job of the present history. Without one, it begins a history.
func (f *follower) continueOrBegin(ctx context.Context) (*logJob, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.History.ID == "" && f.serving != nil {
		if err := f.begin(ctx); err != nil {
			return nil, err
		}
	}
	if job := f.streaming(); job != nil && job.ctx.Err() == nil {
		return job, nil
	}
	return nil, errLogStopped
}

// begin creates a slot. The caller holds the mutex, which begin releases meanwhile.
func (f *follower) begin(ctx context.Context) error {
	server, err := f.serverOf(f.serving.Revision)
	if err == nil {
		err = f.save(logState{}) // The next keeper must know that there may be a slot.
	}
	if err != nil {
		return err
	}
	f.beginning = true
	f.steer()
	last, repository := f.job, f.ordered
	f.mu.Unlock()
	if last != nil {
		<-last.done
	}
	history, err := server.Begin(ctx)
	f.mu.Lock()
	if err == nil {
		err = f.save(logState{Repository: repository, History: history})
	}
	f.beginning = false
	f.steer()
	return err
}

// concludeBase records the outcome of an attempt to take a base of a history, which is "" if none has begun.
func (f *follower) concludeBase(history string, base pglog.LastBase, image string, err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.Loop.Wake()
	if err == nil && f.state.History.ID != history {
		err = errors.New(cmp.Or(f.broken, "the log has been turned off"))
	}
	if err == nil {
		err = f.save(logState{f.state.Repository, f.state.History, base, image})
	}
	if err == nil {
		f.broken, f.baseProblem, f.failures, f.retryAt = "", "", 0, time.Time{}
		return nil
	}
	if history != "" && !f.state.hasBase() {
		f.giveUp(history, f.broken)
	}
	f.baseProblem, f.retryAt = err.Error(), time.Now().Add(backoff.Delay(f.failures, 5*time.Second, baseRetry))
	f.failures++
	return err
}

// report returns nil unless the host is ordered to store the log. Only the environment's loop calls it.
func (f *follower) report() *wire.LogReport {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ordered == "" {
		return nil
	}
	status, runs := f.noteProgress(), f.serving != nil
	r := &wire.LogReport{Current: runs && status.Current && f.state.hasBase(), BaseProblem: f.baseProblem}
	if f.state.hasBase() {
		r.History = f.state.History.ID
	}
	if r.Current || !runs {
		f.behindSince = time.Time{}
	} else if f.behindSince.IsZero() {
		f.behindSince = time.Now().UTC()
	}
	if r.Current && status.Slot.Lasts() {
		r.SlotProblem = status.Slot.Cause
	}
	if !r.Current {
		r.SafeUntil, r.BehindSince, r.Problem = f.safeUntil.UTC(), f.behindSince, cmp.Or(status.Problem, f.broken)
	}
	switch {
	case !runs || !f.isBaseDue(baseLate):
		f.dueAt = time.Time{}
	case !f.Loop.Due(f.retryAt):
	case f.dueAt.Before(f.retryAt) || time.Since(f.dueAt) >= baseRetry:
		f.dueAt = time.Now().UTC()
	}
	r.BaseDue = f.dueAt
	if runs {
		f.Loop.WakeAt(time.Now().Add(surveyEvery))
	}
	return r
}
