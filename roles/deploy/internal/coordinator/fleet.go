// This file calls all participants in parallel, and checks their reports against the preconditions of a deployment.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// ErrNoParticipant is returned by Call for a daemon that does not serve transport.FamilyDeploy.
var ErrNoParticipant = errors.New("it has no deployment participant: it is still starting")

// Fleet sends deployment calls to the cluster's nodes. Any daemon may use it to inspect them.
type Fleet struct {
	Call         func(context.Context, fsm.NodeID, participant.Method, participant.Request) (participant.Reply, error)
	View         func() cluster.View
	ExpectedSize int           // ExpectedSize defaults to the size of the committed membership.
	Timeout      time.Duration // Timeout limits one phase of a deployment.
}

// Members is the committed membership, sorted by node id.
func (f Fleet) Members() []model.Member {
	members := []model.Member{}
	for _, m := range f.View().Members {
		if m.State != fsm.Removed {
			members = append(members, model.Member{Node: m.Node, Incarnation: m.Incarnation, Name: m.Name})
		}
	}
	return members
}

// recheck compares the cluster's members with those that a deployment expects. It returns an error if any has left, restarted or joined.
func (f Fleet) recheck(expected []model.Member) error {
	now := f.Members()
	var changes []string
	for _, m := range expected {
		if !slices.Contains(now, m) {
			changes = append(changes, m.Name+" left or restarted")
		}
	}
	for _, m := range now {
		if !slices.ContainsFunc(expected, func(e model.Member) bool { return e.Node == m.Node }) {
			changes = append(changes, m.Name+" joined")
		}
	}
	if len(changes) > 0 {
		return errors.New(strings.Join(changes, "; "))
	}
	return nil
}

type answer struct {
	model.Member
	participant.Reply
	err      error
	timedOut bool
}

// fanOut calls the members in parallel under one deadline.
func (f Fleet) fanOut(
	ctx context.Context, timeout time.Duration, to []model.Member, m participant.Method, request func(model.Member) participant.Request,
) []answer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	answers := make([]answer, len(to))
	var calls tasks.Children
	for i, member := range to {
		r := request(member)
		calls.Go(func() {
			a := answer{Member: member}
			a.Reply, a.err = f.Call(ctx, member.Node, m, r)
			// Detect a timeout from the clock, and not from ctx.Err. The network stream has its own deadline, which may fire just before ctx is done.
			if a.timedOut = a.err != nil && !time.Now().Before(deadline); a.timedOut {
				a.err = fmt.Errorf("no answer to %s within %s", m, timeout)
			}
			answers[i] = a
		})
	}
	calls.Wait()
	return answers
}

// reason is an error's message without its code.
func reason(err error) string {
	var known *cluster.Error
	if errors.As(err, &known) {
		return known.Message
	}
	return err.Error()
}

// problems groups nodes by their problem, so that each problem is reported once.
type problems struct {
	texts []string
	nodes map[string][]string
}

func (p *problems) add(node, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if p.nodes == nil {
		p.nodes = map[string][]string{}
	}
	if p.nodes[text] == nil {
		p.texts = append(p.texts, text)
	}
	p.nodes[text] = append(p.nodes[text], node)
}

func (p *problems) list() []string {
	var out []string
	for _, text := range p.texts {
		out = append(out, strings.Join(p.nodes[text], ", ")+": "+text)
	}
	return out
}

// failures describes the calls that failed; "" when none did.
func failures(answers []answer) string {
	var p problems
	for _, a := range answers {
		if a.err != nil {
			p.add(a.Name, "%s", reason(a.err))
		}
	}
	return strings.Join(p.list(), "; ")
}

// Inspect asks every member for its report.
func (f Fleet) Inspect(ctx context.Context) []model.NodeStatus {
	return f.inspect(ctx, f.Timeout, f.Members())
}

// InspectOne asks one member for its report.
func (f Fleet) InspectOne(ctx context.Context, node fsm.NodeID, timeout time.Duration) model.NodeStatus {
	m, _ := f.View().Member(node)
	return f.inspect(ctx, timeout, []model.Member{{Node: node, Incarnation: m.Incarnation, Name: m.Name}})[0]
}

func (f Fleet) inspect(ctx context.Context, timeout time.Duration, members []model.Member) []model.NodeStatus {
	var nodes []model.NodeStatus
	for _, a := range f.fanOut(ctx, timeout, members, participant.Inspect, func(model.Member) participant.Request { return participant.Request{} }) {
		if a.err != nil {
			nodes = append(nodes, model.NodeStatus{Member: a.Member, Error: reason(a.err)})
		} else {
			nodes = append(nodes, model.NodeStatus{Member: a.Member, Report: &a.Report})
		}
	}
	return nodes
}

// Preconditions lists every reason why the nodes cannot go from the live revision to the new one (the candidate).
func (f Fleet) Preconditions(nodes []model.NodeStatus, live bundle.Digest, candidate bundle.Manifest) []string {
	var p problems
	if f.ExpectedSize > 0 && len(nodes) != f.ExpectedSize {
		p.add("fleet", "it has %d members, and deploy.expected_fleet_size is %d", len(nodes), f.ExpectedSize)
	}
	for _, n := range nodes {
		r := n.Report
		switch {
		case r == nil:
			p.add(n.Name, "%s", n.Error)
			continue
		case r.Incarnation != n.Incarnation:
			p.add(n.Name, "it has restarted, and the membership does not show that yet")
		case !r.Ready:
			p.add(n.Name, "%s", r.Reason)
		case r.Revision != live:
			p.add(n.Name, "it runs revision %s, and %s is live", r.Revision.Short(), live.Short())
		}
		if err := r.Allow.Check(candidate.Names()); err != nil {
			p.add(n.Name, "%v", err)
		}
		if candidate.ABI != "" && candidate.ABI != r.ABI {
			p.add(n.Name, "it loads ABI %q, and the bundle is for %q", r.ABI, candidate.ABI)
		}
	}
	return p.list()
}

// settling reports whether any node is not ready yet, but is expected to become ready without intervention.
func settling(nodes []model.NodeStatus) bool {
	return slices.ContainsFunc(nodes, func(n model.NodeStatus) bool {
		r := n.Report
		if r == nil {
			return n.Error == ErrNoParticipant.Error()
		}
		return r.Incarnation != n.Incarnation || !r.Ready && r.Convergence != model.Degraded
	})
}
