// This file replaces one node, in these steps.
//
//	stage -> drain -> replace -> verify ---------------------> undrain -> done
//	  |        |         |         |                             ^
//	  |        |         +---------+-> restore -> verify-restore-+      on a failure or an abort
//	  |        +-------------------------------------------------+
//	  +-> done
//
// A node that cannot be restored stays drained. wait.go has the reasons for which a step waits without a time limit.

package rolling

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/deploy/provider"
)

const (
	// providerTries limits how many times a step of a rolling deployment may fail in the provider. Rolling
	// a node back to its previous binary has no such limit, and is retried until it times out.
	providerTries = 3
	observeEvery  = time.Second
	// inspectTimeout limits a request for a node's status. It is short, because a request to a daemon that has just stopped blocks until the timeout.
	inspectTimeout = time.Second
)

var errNoProvider = errors.New(
	"no rolling provider is configured; if forgeyard init created this fleet, use forgeyard fleet upgrade; otherwise set deploy.provider on every daemon")

// providerError marks an error as coming from the provider that restarts the daemons. For errors from
// elsewhere, the rolling deployment waits and retries the step.
type providerError struct{ error }

// stoppedError reports that the new daemon process has exited, so the caller can stop waiting for it.
type stoppedError struct{ error }

type turn struct {
	*Strategy
	guard  cluster.RoleGuard
	target model.Target
	step   model.RollingStep
}

// advance tries the current step of replacing a node's binary once. After a success or a permanent failure, it records the next step in the database.
func (t turn) advance(ctx context.Context) (time.Duration, error) {
	elapsed, s := t.elapsed(t.guard, t.target), t.step
	if !knownAction(s.Action) && t.target.AbortRequestedBy == "" {
		return t.wait(errUnknownAction(s)), nil
	}
	if m, known := t.cfg.Fleet.View().Member(s.Node); !known || m.State == fsm.Leaving || m.State == fsm.Removed {
		s.Action, s.Outcome = model.Done, model.Removed
		return 0, t.store(ctx, t.guard, t.target, s)
	}
	if by := t.target.AbortRequestedBy; by != "" && (s.Code == "" && s.Action != model.Undrain || !knownAction(s.Action)) {
		return 0, t.store(ctx, t.guard, t.target, failed(s, model.CodeAborted, "aborted by "+by))
	}
	if err := t.maintenance(); err != nil && (s.Action == model.Stage || s.Action == model.Drain) {
		return t.wait(err), nil
	}
	bounded, cancel := context.WithTimeout(ctx, t.cfg.StepTimeout)
	next, err := t.try(bounded)
	cancel()
	switch {
	case ctx.Err() != nil:
		return 0, ctx.Err() // The coordinator role has moved, which is expected when this node drains itself.
	case err == nil:
		return 0, t.store(ctx, t.guard, t.target, next)
	case errors.As(err, new(waitError)):
		return t.wait(err), nil
	}
	pause, final := pollEvery, errors.As(err, new(stoppedError))
	if errors.As(err, new(providerError)) {
		t.timer.failures++
		pause, final = observeEvery, t.timer.failures >= providerTries && (s.Action == model.Stage || s.Action == model.Replace)
	}
	if !final {
		if elapsed < t.cfg.StepTimeout {
			return pause, nil
		}
		err = fmt.Errorf("the deployment step is not done after %s: %w", t.cfg.StepTimeout, err)
	}
	codes := map[model.Action]model.Code{
		model.Stage: model.CodePrepare, model.Drain: model.CodePrepare, model.Replace: model.CodeApply, model.Undrain: model.CodeCommit,
	}
	code, named := codes[s.Action]
	if !named {
		code = model.CodeVerify
	}
	return 0, t.store(ctx, t.guard, t.target, failed(s, code, fmt.Sprintf("%s: %s: %v", s.Name, s.Action, err)))
}

// failed returns the step to run after the step s has failed. It keeps the error code of the first failure.
func failed(s model.RollingStep, code model.Code, cause string) model.RollingStep {
	if s.Code == "" {
		s.Code, s.Cause = code, cause
	} else {
		s.Cause += "; then " + cause
	}
	switch s.Action {
	case model.Stage:
		s.Action, s.Outcome = model.Done, model.Untouched
	case model.Drain:
		s.Action, s.Outcome = model.Undrain, model.Untouched
	case model.Replace, model.Verify:
		s.Action = model.Restore
	case model.Restore, model.VerifyRestore:
		s.Action, s.Outcome = model.Done, model.Unverified
	case model.Undrain:
		s.Action = model.Done
	default:
		s.Cause += fmt.Sprintf("; %s was left as it is, in the unknown step %q", s.Name, s.Action)
		s.Action, s.Outcome = model.Done, model.Unverified
	}
	return s
}

// try carries out the current step of a node's replacement, and returns the step to run next if there was no error.
func (t turn) try(ctx context.Context) (next model.RollingStep, err error) {
	next = t.step
	if t.cfg.Provider == nil {
		return next, providerError{errNoProvider}
	}
	request := clustermodel.MemberRequest{Node: next.Node.String(), Reason: "rolling deployment " + t.target.ID}
	switch t.step.Action {
	case model.Stage:
		next.Action = model.Drain
		if next.Previous, err = t.stage(ctx); next.Previous == t.target.Image {
			next.Action, next.Outcome = model.Done, model.Unchanged
		}
	case model.Drain:
		next.Action = model.Replace
		if err = t.canStop(ctx, next.Node); err == nil {
			_, err = t.cfg.Operator().Drain(ctx, request)
		}
	case model.Replace:
		next.Action, err = model.Verify, t.replace(ctx)
	case model.Verify:
		next.Action, next.Outcome, err = model.Undrain, model.Replaced, t.verify(ctx, t.target.Image)
	case model.Restore:
		next.Action, err = model.VerifyRestore, t.restore(ctx)
	case model.VerifyRestore:
		next.Action, next.Outcome, err = model.Undrain, model.Restored, t.verify(ctx, next.Previous)
	case model.Undrain:
		next.Action = model.Done
		if !next.WasDrained {
			_, err = t.cfg.Operator().Undrain(ctx, request)
		}
	}
	return next, err
}

func wrapProviderError(err error) error {
	if err != nil {
		return providerError{err}
	}
	return nil
}

func (l *Strategy) requestFor(node fsm.NodeID, name string, image bundle.Digest) provider.Request {
	m, _ := l.cfg.Fleet.View().Member(node)
	host, _, _ := net.SplitHostPort(string(m.Endpoint)) // This cannot fail, because the state machine has validated the endpoint.
	return provider.Request{Node: node, Step: "plan", Name: name, Host: host, Image: image.Hex()}
}

func (t turn) request(image bundle.Digest) provider.Request {
	r := t.requestFor(t.step.Node, t.step.Name, image)
	r.Deployment, r.Step, r.Generation, r.Epoch = t.target.Deployment.ID, string(t.step.Action), t.guard.Generation(), t.guard.Epoch()
	return r
}

// checkManaged checks that the deployment provider controls the right process. The binary that the
// provider observes must match `running`, the digest that the node itself reports.
func (l *Strategy) checkManaged(ctx context.Context, r provider.Request, running bundle.Digest) error {
	seen, err := l.cfg.Provider.Observe(ctx, r)
	if err == nil && seen.Image != running.Hex() {
		err = fmt.Errorf("the node runs image %s, but the provider sees a process that is %s, with image %.12s", running.Short(), seen.State, seen.Image)
	}
	return err
}

// stage passes the new daemon binary to the provider that restarts the node. It returns the digest of the
// node's current binary. The provider must report the same digest, or else it is managing the wrong process.
func (t turn) stage(ctx context.Context) (previous bundle.Digest, err error) {
	n := t.cfg.Fleet.InspectOne(ctx, t.step.Node, inspectTimeout)
	if err := checkServing(n); err != nil {
		return "", err
	}
	if previous = n.Report.Image; previous == t.target.Image {
		return previous, nil
	}
	request := t.request(t.target.Image)
	if err := t.checkManaged(ctx, request, previous); err != nil {
		return "", wrapProviderError(err)
	}
	request.File = filepath.Join(t.cfg.DataDir, "cache", "image")
	defer os.Remove(request.File)
	if err := t.fetch(ctx, request.File); err != nil {
		return "", fmt.Errorf("fetch the image: %w", err)
	}
	return previous, wrapProviderError(t.cfg.Provider.Stage(ctx, request))
}

func (t turn) fetch(ctx context.Context, path string) error {
	digest, err := artifactmodel.ParseDigest(string(t.target.Image))
	if err != nil {
		return err
	}
	if t.cfg.Blobs == nil {
		return errors.New("this daemon has no cas.url")
	}
	blob, _, err := t.cfg.Blobs.Get(ctx, digest)
	if err != nil {
		return err
	}
	defer blob.Close()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, blob) // The artifact store verifies the hash as the blob is read.
	return errors.Join(err, f.Close())
}

// replace restarts the node on the new binary. It first checks the node's state with the provider, because an earlier coordinator may have begun or finished
// this step.
func (t turn) replace(ctx context.Context) error {
	request := t.request(t.target.Image)
	seen, err := t.cfg.Provider.Observe(ctx, request)
	switch {
	case err != nil:
		return wrapProviderError(err)
	case seen.State == provider.Changing:
		return errors.New("the deployment provider is still changing the daemon's process")
	case seen.Image == request.Image:
		return nil
	}
	if err := t.maintenance(); err != nil {
		return err
	}
	if seen.State == provider.Running {
		// Check again that the quorum survives stopping this node, because another voter may have failed since the drain.
		if err := t.canStop(ctx, t.step.Node); err != nil {
			return err
		}
	}
	if err := t.guard.CheckActive(); err != nil {
		return err
	}
	return wrapProviderError(t.cfg.Provider.Replace(ctx, request))
}

// restore restarts the node on its previous binary. It fails if stopping the node would break the quorum.
// That check does not apply if the node is already stopped, or is still running the previous binary.
func (t turn) restore(ctx context.Context) error {
	request := t.request(t.step.Previous)
	if unsafe := t.canStop(ctx, t.step.Node); unsafe != nil {
		seen, err := t.cfg.Provider.Observe(ctx, request)
		if err != nil || seen.State != provider.Stopped && seen.Image != request.Image {
			return errNoSpareVoter(t.step, unsafe)
		}
	}
	if err := t.guard.CheckActive(); err != nil {
		return err
	}
	return wrapProviderError(t.cfg.Provider.Replace(ctx, request))
}

// verify returns nil once the node is a cluster member, runs the binary with the given digest, and has
// caught up with the Raft log. The node must also be ready, apart from being drained.
func (t turn) verify(ctx context.Context, image bundle.Digest) error {
	index := t.cfg.Fleet.View().Index
	n := t.cfg.Fleet.InspectOne(ctx, t.step.Node, inspectTimeout)
	err := checkServing(n)
	switch {
	case err != nil:
	case n.Report.Image != image:
		err = fmt.Errorf("it runs image %s instead of %s", n.Report.Image.Short(), image.Short())
	case n.Report.Applied < index:
		err = errors.New("it has not caught up with the log")
	}
	if n.Report != nil || t.cfg.Now().Sub(t.timer.observed) < observeEvery {
		return err
	}
	t.timer.observed = t.cfg.Now()
	if seen, failure := t.cfg.Provider.Observe(ctx, t.request(image)); failure == nil && seen.State == provider.Stopped {
		return stoppedError{fmt.Errorf("the process stopped %s", seen.Detail)}
	}
	return err
}

// checkServing returns an error if a node is not healthy.
func checkServing(n model.NodeStatus) error {
	switch r := n.Report; {
	case r == nil:
		return errors.New(n.Error)
	case r.Image == "":
		return errors.New("the daemon reports no image; set deploy.provider in its configuration")
	case r.Incarnation != n.Incarnation:
		return errors.New("it has restarted, and the membership does not show that yet")
	case r.NotServing != "":
		return errors.New("it is not ready: " + r.NotServing)
	}
	return nil
}

func (l *Strategy) canStop(ctx context.Context, node fsm.NodeID) error {
	return l.cfg.Operator().CheckStop(ctx, node)
}
