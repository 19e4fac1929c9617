// This file has helpers that run operator commands through the administration sockets and generate load.

package bubble

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// operate runs a test on a fleet in which all API calls go to the daemons' administration sockets.
func operate(t *testing.T, size int, seed uint64, test func(t *testing.T, f *Fleet)) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		socket := func(_ *Node, out *daemon.Outside) { out.Admin, out.API = out.API, nil }
		f := NewWith(t, db, Options{Size: size, Seed: seed, Outside: socket, Log: io.Discard})
		f.ActiveAbove(fsm.SchedulerLeader, 0, f.Nodes...)
		test(t, f)
	})
}

func (n *Node) command(name string, req, resp any) error {
	_, err := n.Ask(context.Background(), http.MethodPost, "/v1/cluster/"+name, nil, req, resp)
	return err
}

func (n *Node) ready() bool {
	status, _ := n.Ask(context.Background(), http.MethodGet, "/readyz", nil, nil, nil)
	return status == http.StatusOK
}

func removal(n *Node, force bool) model.MemberRequest {
	return model.MemberRequest{Node: n.ID.String(), Confirm: n.ID.String(), Force: force}
}

func (f *Fleet) running() []*Node {
	return slices.DeleteFunc(slices.Clone(f.Nodes), func(n *Node) bool { return !n.Running() })
}

// retryCommand repeats a command on one daemon after the other, as an operator would after an interruption.
func (f *Fleet) retryCommand(name string, req, resp any) {
	f.t.Helper()
	var err error
	defer func() { require.NoError(f.t, err) }()
	turn := 0
	f.Await(name+" succeeds", func() bool {
		turn++
		err = f.running()[turn%len(f.running())].command(name, req, resp)
		return err == nil
	})
}

// start adds a node and returns before it has joined.
func (f *Fleet) start(observer bool) *Node {
	f.t.Helper()
	n := f.newNode(len(f.Nodes), "node-"+string(rune('a'+len(f.Nodes))))
	var added model.Added
	f.retryCommand("add", model.AddRequest{Node: n.ID, Name: n.Name, Observer: observer}, &added)
	f.Nodes = append(f.Nodes, n)
	require.NoError(f.t, n.Start(daemon.Start{Token: membership.Token(added.Token)}))
	return n
}

// awaitMember waits until the node's own view shows its current process as active.
func (f *Fleet) awaitMember(n *Node) {
	f.t.Helper()
	f.Await(n.Name+" is an active member", func() bool {
		m, _ := n.Coordination().View().Member(n.ID)
		return m.State == fsm.Active && m.Incarnation == n.Coordination().Self().Incarnation
	})
}

// requireVoters waits until the committed members and Raft's own configuration both have this many voters.
func (f *Fleet) requireVoters(want int) {
	f.t.Helper()
	f.Await(fmt.Sprint(want, " voters"), func() bool {
		engine := f.Leader().Coordination()
		return membership.QuorumOf(engine.View().View, nil).Voters == want && len(engine.(admin.Raft).Suffrage().Voters) == want
	})
}

// load keeps submitting runs to the given nodes until the returned function is called. That function waits for the runs,
// and asserts that no attempt started twice.
func (f *Fleet) load(t *testing.T, nodes ...*Node) (finish func()) {
	ran := &starts{count: map[string]int{}}
	f.StartAgent("agent-1", 4, ran.executor(100*time.Millisecond))
	ctx, cancel := context.WithCancel(context.Background())
	var accepted []string
	var submitting sync.WaitGroup
	submitting.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			var doc runs.RunDocument
			if _, err := nodes[i%len(nodes)].Ask(ctx, http.MethodPost, "/v1/runs", nil, run("load", 2), &doc); err == nil {
				accepted = append(accepted, doc.ID)
			}
			f.pass(200 * time.Millisecond)
		}
	})
	t.Cleanup(func() { cancel(); submitting.Wait() })
	return func() {
		cancel()
		submitting.Wait()
		require.Greater(t, len(accepted), 10, "too little load")
		for _, id := range accepted {
			f.awaitDone(f.Leader(), id, 2)
		}
		ran.requireOnce(t)
	}
}

func requireCode(t *testing.T, err error, codes ...string) {
	t.Helper()
	require.Error(t, err)
	require.True(t, slices.ContainsFunc(codes, func(c string) bool { return strings.Contains(err.Error(), c) }), "want %v: %v", codes, err)
}
