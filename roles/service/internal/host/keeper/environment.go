// One environment's loop. It owns all the environment's state, and after each event works out anew what must happen.

package keeper

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

type environment struct {
	// These never change, and other goroutines use them.
	*keeper
	ctx     context.Context
	end     func() // of ctx, when the environment is forgotten
	name    string
	folder  folder
	log     *slog.Logger
	output  *output.Log
	router  *proxy.Router
	locks   locks
	events  chan func()
	wake    chan struct{}
	work    sync.WaitGroup
	streams sync.Map // of *stream, by command

	state
	saved []byte      // the content of stateFile
	order *wire.Order // nil until the first one since the keeper's start

	askUntil time.Time // at boot, Base is not started before this; zero afterwards
	heard    bool      // the daemon has said what it wants

	attempt     attempt      // of state.Rollout
	convergence *convergence // towards a decision that is not adopted yet
	watch       *watch
	before      *beforeRun // that may still be running, also after its rollout

	units         map[string]*unit // by instance
	crew          crew
	domains       domains
	commands      map[string]*once // by id
	front         *unit            // serves, or is about to
	retiring      int              // units that are still draining or stopping
	retiringAlone int              // those of them beside which no process may start
	warning       string           // about the last deactivate
	jobs          int
	ports         map[string]openPort // by `listen`
	unlinked      bool                // `current` is known to be absent
	kept          string              // the revisions that the last pruning spared
	keptSecrets   []string            // and the instances whose secrets it spared

	changed bool      // the pass has changed something that an earlier part of it reads
	next    time.Time // the earliest deadline; zero: none
	resend  bool      // an order was refused, so the daemon lacks the report
}

func newEnvironment(ctx context.Context, k *keeper, name string) *environment {
	ctx, end := context.WithCancel(ctx)
	return &environment{
		keeper: k, ctx: ctx, end: end, name: name, folder: k.folder(name), log: k.Logger.With("environment", name),
		output: output.NewLog(k.folder(name).path("output.log")), router: k.Proxy.Router(name),
		events: make(chan func()), wake: make(chan struct{}, 1), units: map[string]*unit{}, commands: map[string]*once{}, ports: map[string]openPort{},
	}
}

// post has the loop run change. It reports false if the loop has ended.
func (e *environment) post(change func()) bool {
	select {
	case e.events <- change:
		return true
	case <-e.ctx.Done():
		return false
	}
}

func (e *environment) run() {
	defer e.shutDown()
	if found, err := e.load(); err != nil {
		e.log.Error("the stored state cannot be read; waiting for an order", "err", err)
	} else if found {
		if !e.isSuccessor() { // otherwise its processes are running
			e.askUntil = time.Now().Add(askAtBoot)
		}
		e.resumeAfterBoot()
		e.reconcile()
	}
	for {
		var deadline <-chan time.Time
		if !e.next.IsZero() {
			deadline = time.After(time.Until(e.next))
		}
		select {
		case change := <-e.events:
			change()
		case <-e.wake:
		case <-deadline:
		case <-e.ctx.Done():
		}
		if e.ctx.Err() != nil {
			return
		}
		if e.order != nil || e.Stamp != (wire.Stamp{}) {
			e.reconcile()
		}
	}
}

// shutDown stops the processes and leaves the state as it is, so that the next keeper finds what a reboot would leave.
func (e *environment) shutDown() {
	e.front = nil
	e.retireAllBut(nil)
	e.arrangeCrew(nil)
	e.openPorts(nil)
	e.dropDomains()
	e.work.Wait()
	e.output.Close()
}

func (e *environment) accept(o wire.Order, cluster string) {
	age := o.Stamp.Compare(e.Stamp)
	if age < 0 {
		e.log.Warn("refused an order with an old stamp", "stamp", o.Stamp, "highest", e.Stamp)
		e.resend = true
		return
	}
	e.checkToken() // a keeper that was paused may see the order before its timer
	e.order, e.Stamp, e.Cluster, e.heard = &o, o.Stamp, cmp.Or(cluster, e.Cluster), true
	e.Holds = o.Live.Number < e.Number || o.Live.Number == e.Number && o.Live.ID != e.Decision
	if e.Leaving = o.Leave && !e.Holds; e.Leaving {
		o.Live, o.Rollout = wire.Decision{}, nil
		e.state = state{Stamp: o.Stamp, Cluster: e.Cluster, Activated: e.Activated, Leaving: true, Rollout: e.Rollout, Ended: e.Ended}
		e.watch = nil
	}
	if age > 0 {
		e.kept = "" // look again: a failed stage may have left files
	}
	e.takePlacement(o.Live.Instance)
	e.noteDecision(o.Live)
	e.follow(o, age > 0)
}

func (e *environment) reconcile() {
	e.settle()
	problem := ""
	// The switch comes before the sync, which may be slow. A crash between the two leaves the prior instance serving.
	if err := e.save(); err != nil {
		if e.canRevert() {
			e.failBlamelessly(err.Error())
			e.settle()
		}
		problem = err.Error()
		e.wakeAt(time.Now().Add(time.Second))
	}
	e.syncDomains()
	e.prune()
	e.link.Report(e.report(problem), e.resend)
	e.resend = false
}

func (e *environment) settle() {
	for e.changed = true; e.changed; {
		e.changed, e.next = false, time.Time{}
		e.judgeWatch()
		e.advance()
		e.judgeBefore()
		e.converge()
		e.endAsking()
		e.arrange()
		e.confirmRevert()
		e.runCommands()
	}
}

func (e *environment) endAsking() {
	c := e.convergence
	if e.asking() && (e.heard && (c == nil || c.failures > 0) || e.due(e.askUntil)) {
		e.askUntil = time.Time{}
	}
}

func (e *environment) asking() bool { return !e.askUntil.IsZero() }

// due reports whether a time has come. If not, the loop wakes then.
func (e *environment) due(t time.Time) bool {
	if time.Now().Before(t) {
		e.wakeAt(t)
		return false
	}
	return true
}

func (e *environment) wakeAt(t time.Time) {
	if e.next.IsZero() || t.Before(e.next) {
		e.next = t
	}
}

func (e *environment) report(problem string) wire.Report {
	p := e.Rollout
	r := wire.Report{
		Environment: e.name, Stamp: e.Stamp, Decision: e.Decision, Number: e.Number, Holds: e.Holds,
		Watching: e.watch != nil, Rejected: e.Rejected, Log: e.RejectedLog,
		Left:    e.Leaving && e.kept == keptNothing && e.jobs+e.retiring+len(e.commands)+len(e.Ended) == 0,
		Rollout: p.ID, Step: p.Step, Failure: p.Failure, Files: p.Files, Blameless: p.Blameless, Warning: e.warning,
	}
	if e.before != nil {
		r.Before = e.before.rollout
	}
	if p.Failure != "" {
		r.Log = p.Log
	}
	if c := e.convergence; c != nil {
		problem = cmp.Or(problem, c.problem)
	}
	if target := e.target(); target != nil && e.units[target.ID] != nil && e.units[target.ID] != e.front {
		problem = cmp.Or(problem, e.units[target.ID].describeProblem())
	}
	if u := e.front; u != nil {
		r.Serving, r.Revision, r.Version = u.ID, u.Revision.ID, u.Revision.Version
		r.Healthy, r.Restarts, r.Warning = u.isHealthy(), u.recentRestarts(), u.warning
		problem = cmp.Or(problem, u.describeProblem())
	}
	r.Problem, r.Image, r.Commands = problem, p.Image, e.reportCommands()
	e.reportCrew(&r)
	if r.DomainProblem = cmp.Or(e.domains.portError, e.domains.problem); r.DomainProblem == "" {
		r.Domains = e.domains.served.Digest
	}
	return r
}

// job is slow work outside of the loop. The loop reads its result once done is set.
type job struct {
	cancel func()
	done   bool
	result
}

type result struct {
	err       error
	log       []string
	files     string
	image     string // the digest in its registry
	blameless bool   // err lies with the host
}

func (e *environment) startJob(work func(context.Context) result) *job {
	ctx, cancel := context.WithCancel(e.ctx)
	j := &job{cancel: cancel}
	e.jobs++
	e.work.Go(func() {
		defer cancel()
		r := work(ctx)
		e.post(func() { j.done, j.result = true, r; e.jobs-- })
	})
	return j
}

func (j *job) abandon() {
	if j != nil {
		j.cancel()
	}
}

// locks keeps a job from overlapping with an abandoned one that is still ending.
type locks struct {
	mu   sync.Mutex
	held map[string]chan struct{}
}

func (l *locks) lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		l.mu.Lock()
		released, taken := l.held[key]
		if !taken {
			if l.held == nil {
				l.held = map[string]chan struct{}{}
			}
			released = make(chan struct{})
			l.held[key] = released
		}
		l.mu.Unlock()
		if !taken {
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.held, key)
				close(released)
			}, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func isHTTP(i *wire.Instance) bool { return i != nil && i.Revision.Kind() == model.HTTP }
