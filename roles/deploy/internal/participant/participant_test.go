// These tests cover how one daemon takes part in a deployment: which callers and tokens it accepts, and what it does when its token expires in each state.

package participant

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// rig is a node with a view and a clock that the test sets.
type rig struct {
	*Node
	t         *testing.T
	self      cluster.Identity
	owner     Caller
	epoch     fsm.Epoch
	now       time.Time
	candidate bundle.Identity
}

func (r *rig) Self() cluster.Identity             { return r.self }
func (r *rig) Changes() (<-chan struct{}, func()) { return nil, func() {} }

func (r *rig) View() cluster.View {
	grant := fsm.RoleGrant{Role: fsm.DeploymentCoordinator, Epoch: r.epoch, Owner: r.owner.Node, Incarnation: r.owner.Incarnation}
	return cluster.View{View: fsm.View{Generation: 1, Epoch: r.epoch, Roles: []fsm.RoleGrant{grant}}}
}

func newCaller() Caller { return Caller{cluster.NewNodeID(), cluster.NewIncarnationID()} }

func newRig(t *testing.T) *rig {
	r := &rig{t: t, self: cluster.Identity{Node: cluster.NewNodeID(), Incarnation: cluster.NewIncarnationID()}, owner: newCaller(), epoch: 5, now: time.Now()}
	cas, err := artifact.Open(t.Context(), "file://"+t.TempDir(), cluster.NewClusterID(), artifact.Options{})
	require.NoError(t, err)
	kept, err := artifact.KeptIn(cas)
	require.NoError(t, err)
	data := deploytest.Artifact("1")
	_, err = kept.Put(t.Context(), bytes.NewReader(data), artifact.Want{})
	require.NoError(t, err)
	a, err := bundle.Read(data)
	require.NoError(t, err)
	r.candidate = a.Identity
	r.Node, err = New(t.Context(), Config{
		Blobs: kept, Views: r, Loader: wasmhost.New(wasmhost.Config{}), Allow: deploytest.Allow(), DataDir: t.TempDir(), Timeout: time.Minute, TokenTTL: time.Minute,
		Fenced: func(time.Duration) {}, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return r.now },
	})
	require.NoError(t, err)
	r.included.Store(true) // Skip rereading the live revision, because this fixture has no database.
	ended := make(chan error)
	go func() { ended <- r.Run(t.Context()) }()
	t.Cleanup(func() {
		require.NoError(t, <-ended)
		r.Close()
	})
	return r
}

func (r *rig) request(deployment string) Request {
	return Request{Generation: 1, Epoch: r.epoch, Binding: Binding{
		Deployment: deployment, Target: "target", Candidate: r.candidate, Members: []model.Member{{Node: r.self.Node, Incarnation: r.self.Incarnation}},
	}}
}

func (r *rig) call(m Method, request Request) error {
	_, err := r.Handle(r.t.Context(), r.owner, m, request)
	return err
}

// prepared sends the participant the Stage and Prepare requests for a deployment, followed by those listed in "then". It requires each to succeed.
func (r *rig) prepared(deployment string, then ...Method) Request {
	request := r.request(deployment)
	require.NoError(r.t, r.call(Stage, request))
	reply, err := r.Handle(r.t.Context(), r.owner, Prepare, request)
	require.NoError(r.t, err)
	request.Token = reply.Token
	for _, m := range then {
		require.NoError(r.t, r.call(m, request))
	}
	return request
}

func TestParticipantAcceptsOnlyTheCurrentCoordinator(t *testing.T) {
	r := newRig(t)
	request, old := r.prepared("d", Apply), r.owner
	r.owner, r.epoch = newCaller(), r.epoch+1
	current := r.request("d")
	restarted := Caller{r.owner.Node, cluster.NewIncarnationID()}
	otherGeneration := current
	otherGeneration.Generation++
	for _, m := range Methods()[1:] {
		for _, c := range []struct {
			from Caller
			Request
		}{{old, request}, {old, current}, {r.owner, request}, {restarted, current}, {r.owner, otherGeneration}} {
			_, err := r.Handle(t.Context(), c.from, m, c.Request)
			require.ErrorIs(t, err, cluster.ErrFenced, m)
		}
	}
	require.Equal(t, model.Verifying, r.Report().Transaction)
	require.ErrorIs(t, r.call(Verify, current), ErrRefused, "a new epoch cannot go forward")
	reply, err := r.Handle(t.Context(), r.owner, Rollback, current)
	require.NoError(t, err)
	require.Equal(t, model.Restored, reply.Outcome)
	require.Empty(t, reply.Report.Revision)
}

func TestStageRefusesAnyMismatchInTheBundleIdentity(t *testing.T) {
	r := newRig(t)
	for range 2 { // The first pass fetches the bundle, and the second finds it compiled.
		for cause, change := range map[string]func(*bundle.Identity){
			"fetch bundle":    func(i *bundle.Identity) { i.Revision = bundle.DigestOf(nil) },
			"manifest digest": func(i *bundle.Identity) { i.Manifest = bundle.DigestOf(nil) },
			"repository":      func(i *bundle.Identity) { i.Repository = "x" },
			"source SHA":      func(i *bundle.Identity) { i.SourceSHA = "x" },
			"build id":        func(i *bundle.Identity) { i.BuildID = "x" },
		} {
			request := r.request("d")
			change(&request.Binding.Candidate)
			require.ErrorContains(t, r.call(Stage, request), cause)
		}
		require.NoError(t, r.call(Stage, r.request("d")))
	}
	require.True(t, r.Report().Ready, "staging is invisible")
}

func TestTokenIsValidOnlyForItsDeployment(t *testing.T) {
	r := newRig(t)
	request, other := r.prepared("d"), r.prepared("other")
	require.Len(t, request.Token, 32)
	for name, change := range map[string]func(*Request){
		"no token":        func(q *Request) { q.Token = nil },
		"another's token": func(q *Request) { q.Token = other.Token },
		"deployment":      func(q *Request) { q.Binding.Deployment = "other" },
		"target":          func(q *Request) { q.Binding.Target = "x" },
		"bundle identity": func(q *Request) { q.Binding.Candidate.BuildID = "x" },
		"prior revision":  func(q *Request) { q.Binding.Prior = "x" },
		"members":         func(q *Request) { q.Binding.Members = nil },
	} {
		changed := request
		change(&changed)
		require.ErrorContains(t, r.call(Apply, changed), "the token was not issued", name)
	}
	require.ErrorContains(t, r.call(Commit, request), "not allowed while")
	require.ErrorContains(t, r.call(Finalize, request), "not allowed while")
	require.NoError(t, r.call(Rollback, request))
	require.ErrorContains(t, r.call(Apply, request), "has ended")

	fence, err := os.ReadFile(r.fencePath())
	require.NoError(t, err)
	require.Contains(t, string(fence), bundle.DigestOf(other.Token).Hex())
	require.NotContains(t, string(fence), hex.EncodeToString(other.Token))
	next, err := New(t.Context(), r.cfg)
	require.NoError(t, err)
	defer next.Close()
	require.False(t, next.Report().Ready, "a process that finds the fence boots fenced")
}

func TestNodePreparesAtMostFourDeploymentsAndAppliesOnlyOne(t *testing.T) {
	r := newRig(t)
	var requests []Request
	for i := range maxPrepared {
		requests = append(requests, r.prepared(fmt.Sprint(i)))
	}
	require.ErrorContains(t, r.call(Prepare, r.request("fifth")), "4 deployment transactions are prepared")
	require.NoError(t, r.call(Apply, requests[0]))
	require.ErrorContains(t, r.call(Apply, requests[1]), "another deployment was applied")
}

func TestNodeRefusesALatePrepareAfterARollback(t *testing.T) {
	r := newRig(t)
	request := r.request("late")
	require.NoError(t, r.call(Stage, request))
	require.NoError(t, r.call(Rollback, request))
	require.ErrorContains(t, r.call(Prepare, request), "has ended")
	require.True(t, r.Report().Ready)
}

func TestNodeReadsTheOutcomeOfAnExpiredDeploymentFromTheDatabase(t *testing.T) {
	committed := []Method{Apply, Verify, Commit}
	for name, c := range map[string]struct {
		calls            []Method
		database         map[string]model.State
		ready, candidate bool
	}{
		"prepared":                   {nil, nil, true, false},
		"verified":                   {committed[:2], nil, true, false},
		"committed, live":            {committed, map[string]model.State{"d": model.Live}, true, true},
		"committed, failed":          {committed, map[string]model.State{"d": model.Failed}, true, false},
		"committed, deploying":       {committed, map[string]model.State{"d": model.Deploying}, false, true},
		"committed, another is live": {committed, map[string]model.State{"other": model.Live}, false, true},
		"committed, no database":     {committed, nil, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			request := r.prepared("d", c.calls...)
			r.now = r.now.Add(time.Minute)
			require.ErrorContains(t, r.call(Commit, request), "has expired")
			require.NoError(t, r.onActor(t.Context(), func(ctx context.Context) error {
				r.resolve(ctx, c.database, 1)
				return nil
			}))
			report := r.Report()
			require.Equal(t, c.ready, report.Ready)
			require.Equal(t, c.candidate, report.Revision == r.candidate.Revision)
			require.Equal(t, !c.ready, report.Transaction == model.Unknown)
			serving := r.Serving()
			defer serving.Release()
			require.Equal(t, c.ready && c.candidate, serving.Identity == r.candidate)
		})
	}
}
