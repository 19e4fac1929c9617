// Package rolling replaces the daemons with another binary (an image), one node at a time. It runs in the DeploymentCoordinator's loop. Every step is stored
// first and can be repeated, so a new coordinator can resume it.
package rolling

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/deploy/provider"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	pollEvery  = 100 * time.Millisecond // the polling interval of a waiting step
	pausedPoll = time.Second
	// checkTimeout is the timeout for calling the provider while planning a deployment. It is below the client's default timeout of 10 s.
	checkTimeout = 6 * time.Second
)

// Operator is the part of admin.Operator that a rolling deployment uses.
type Operator interface {
	CheckStop(context.Context, fsm.NodeID) error
	Drain(context.Context, clustermodel.MemberRequest) (clustermodel.Change, error)
	Undrain(context.Context, clustermodel.MemberRequest) (clustermodel.Change, error)
}

// Config holds the strategy's settings and dependencies.
type Config struct {
	DB          record.DB
	Blobs       artifact.Kept
	Fleet       coordinator.Fleet
	Operator    func() Operator
	Provider    provider.Provider // nil when none is configured
	DataDir     string
	StepTimeout time.Duration

	Changed func()
	Stored  func(context.Context, model.Phase) // Stored is called after a step has been committed, with the step's action.
	Ended   func(model.State)
	Logger  *slog.Logger
	Now     func() time.Time
}

// Strategy runs rolling deployments. Only the coordinator's loop may call Advance.
type Strategy struct {
	cfg   Config
	timer stepTimer
}

// New returns a Strategy.
func New(cfg Config) *Strategy { return &Strategy{cfg: cfg} }

// Preconditions lists every reason why a rolling deployment cannot start.
func (l *Strategy) Preconditions(ctx context.Context, nodes []model.NodeStatus) (problems []string) {
	if l.cfg.Provider == nil {
		return []string{errNoProvider.Error()}
	}
	if want := l.cfg.Fleet.ExpectedSize; want > 0 && len(nodes) != want {
		problems = append(problems, fmt.Sprintf("the fleet has %d members, and deploy.expected_fleet_size is %d", len(nodes), want))
	}
	for _, n := range nodes {
		if err := checkServing(n); err != nil {
			problems = append(problems, n.Name+": "+err.Error())
		}
	}
	for _, n := range nodes {
		if err := l.canStop(ctx, n.Node); err != nil {
			return append(problems, err.Error()) // Stop at the first node that cannot be stopped, because the other voters would give the same error.
		}
	}
	return problems
}

// Check lists the failed preconditions of a rolling deployment. It also checks, for each healthy node, that the provider sees the binary that
// the node reports.
func (l *Strategy) Check(ctx context.Context, nodes []model.NodeStatus) []string {
	problems := l.Preconditions(ctx, nodes)
	if l.cfg.Provider == nil {
		return problems
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	answers := make([]string, len(nodes))
	var asking tasks.Children
	for i, n := range nodes {
		if checkServing(n) == nil {
			asking.Go(func() {
				if err := l.checkManaged(ctx, l.requestFor(n.Node, n.Name, n.Report.Image), n.Report.Image); err != nil {
					answers[i] = n.Name + ": " + err.Error()
				}
			})
		}
	}
	asking.Wait()
	return append(problems, slices.DeleteFunc(answers, func(s string) bool { return s == "" })...)
}

// Advance runs the next step of a rolling deployment that is waiting or in progress, and returns the delay before the next call.
func (l *Strategy) Advance(ctx context.Context, g cluster.RoleGuard, t model.Target) (time.Duration, error) {
	if t.State == model.Built {
		return l.claim(ctx, g, t)
	}
	if len(t.RollingSteps) > 0 {
		switch last := t.RollingSteps[len(t.RollingSteps)-1]; {
		case last.Action != model.Done:
			return turn{l, g, t, last}.advance(ctx)
		case last.Code != "":
			return 0, l.conclude(ctx, g, t, last.Code, last.Cause)
		}
	}
	next, found := l.nextNode(g, t)
	switch {
	case t.AbortRequestedBy != "":
		return 0, l.conclude(ctx, g, t, model.CodeAborted, "aborted by "+t.AbortRequestedBy)
	case !found:
		return 0, l.conclude(ctx, g, t, "", "")
	case t.PausedBy != "":
		return pausedPoll, nil
	}
	if err := l.maintenance(); err != nil {
		l.elapsed(g, t)
		return l.wait(err), nil
	}
	return 0, l.store(ctx, g, t, model.RollingStep{Node: next.Node, Name: next.Label(), Action: model.Stage, WasDrained: next.State == fsm.Draining})
}

func (l *Strategy) claim(ctx context.Context, g cluster.RoleGuard, t model.Target) (time.Duration, error) {
	nodes := l.cfg.Fleet.Inspect(ctx)
	if problems := l.Preconditions(ctx, nodes); len(problems) > 0 {
		// Retry for a while, because a node that has just started is not ready yet.
		if l.cfg.Provider != nil && l.elapsed(g, t) < l.cfg.Fleet.Timeout {
			return pollEvery, nil
		}
		cause := strings.Join(problems, "; ")
		if err := l.cfg.DB.Refuse(ctx, g, t.ID, model.Refused, model.CodePrecondition, cause); err != nil {
			return 0, err
		}
		l.ended(t, model.Refused, cause)
		return 0, nil
	}
	d := model.Deployment{ID: ulid.Make().String()}
	for _, n := range nodes {
		d.Nodes = append(d.Nodes, n.Member)
	}
	defer l.cfg.Changed()
	return 0, l.cfg.DB.ClaimRolling(ctx, g, t.ID, d)
}

// nextNode picks the next member to replace. Followers come first, then the coordinator, and the leader last.
func (l *Strategy) nextNode(g cluster.RoleGuard, t model.Target) (fsm.Member, bool) {
	v := l.cfg.Fleet.View()
	left := slices.DeleteFunc(slices.Clone(v.Members), func(m fsm.Member) bool {
		return m.State != fsm.Active && m.State != fsm.Draining ||
			slices.ContainsFunc(t.RollingSteps, func(s model.RollingStep) bool { return s.Node == m.Node })
	})
	if len(left) == 0 {
		return fsm.Member{}, false
	}
	rank := map[fsm.NodeID]int{g.Owner(): 1}
	rank[v.KnownLeader] = 2
	return slices.MinFunc(left, func(a, b fsm.Member) int { return cmp.Or(rank[a.Node]-rank[b.Node], strings.Compare(a.Name, b.Name)) }), true
}

func (l *Strategy) store(ctx context.Context, g cluster.RoleGuard, t model.Target, s model.RollingStep) error {
	if err := l.cfg.DB.AddStep(ctx, g, t, s); err != nil {
		return err
	}
	l.cfg.Logger.Info("a step of the rolling deployment was recorded", "target", t.ID, "node", s.Name, "action", s.Action, "cause", s.Cause)
	l.cfg.Changed()
	l.cfg.Stored(ctx, model.Phase(s.Action))
	return nil
}

// conclude writes the deployment's receipt. An empty code means success: every member runs the new binary.
func (l *Strategy) conclude(ctx context.Context, g cluster.RoleGuard, t model.Target, code model.Code, cause string) error {
	v := record.Verdict{
		Outcome: model.Live, Code: code, Cause: cause, Nodes: map[fsm.NodeID]model.NodeOutcome{}, Canary: model.CanaryNotRun, RollbackVerified: true,
	}
	if code != "" {
		v.Outcome = model.Failed
	}
	for _, m := range t.Deployment.Nodes {
		v.Nodes[m.Node] = model.Untouched
	}
	for _, s := range t.RollingSteps {
		if s.Action != model.Done {
			continue
		}
		v.Nodes[s.Node] = s.Outcome
		switch s.Outcome {
		case model.Replaced:
			v.Canary, v.RollbackVerified = model.CanaryPassed, false // This node keeps the new binary, so the rollback is not complete.
		case model.Restored, model.Unverified:
			if v.Canary == model.CanaryNotRun && code != model.CodeAborted {
				v.Canary = model.CanaryFailed
			}
			v.RollbackVerified = v.RollbackVerified && s.Outcome == model.Restored
		}
	}
	standing, err := l.cfg.DB.ConcludeRolling(ctx, g, t.Deployment.ID, v)
	if err == nil && standing.State.Final() {
		l.ended(t, standing.State, cause)
	}
	return err
}

func (l *Strategy) ended(t model.Target, state model.State, cause string) {
	l.cfg.Changed()
	l.cfg.Ended(state)
	l.cfg.Logger.Info("deployment finished", "target", t.ID, "image", t.Image.Short(), "state", state, "cause", cause)
}

// stepTimer times the newest step. It restarts when the coordinator role gets a new epoch, so that an outage does not use up a step's time.
type stepTimer struct {
	target   string
	steps    int
	epoch    fsm.Epoch
	began    time.Time
	observed time.Time // when the step last polled the provider for the node's state
	failures int       // how many calls to the deployment provider failed in this step
	waited   bool      // whether this step has already logged why it is waiting
}

func (l *Strategy) elapsed(g cluster.RoleGuard, t model.Target) time.Duration {
	if s := l.timer; s.target != t.ID || s.steps != len(t.RollingSteps) || s.epoch != g.Epoch() {
		l.timer = stepTimer{target: t.ID, steps: len(t.RollingSteps), epoch: g.Epoch(), began: l.cfg.Now()}
	}
	return l.cfg.Now().Sub(l.timer.began)
}
