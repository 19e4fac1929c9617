// This file reads the environment and its releases, and repeats requests through an outage of the daemons.

package ship

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/envsettings"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fleet is the steps' access to one environment. It holds no state of its own.
type fleet struct {
	Shipper
	environment string
}

func (f fleet) project() string { return model.Settings{Name: f.environment}.Project() }

// name returns what people call a version.
func (f fleet) name(version string) string { return f.Out.Names.Name(f.environment, version).String() }

func (f fleet) settings() envsettings.Store { return envsettings.Store{API: f.API, Out: f.Out} }

func (f fleet) readEnvironment(ctx context.Context) (model.Environment, error) {
	return shell.Call1(ctx, f.API, (*client.Client).Environment, f.environment)
}

func (f fleet) readHosts(ctx context.Context) ([]model.Host, error) {
	list, err := shell.Call(ctx, f.API, (*client.Client).Hosts)
	return list.Hosts, err
}

// readHistory returns the environment's latest rollouts, newest first.
func (f fleet) readHistory(ctx context.Context) ([]model.Rollout, error) {
	list, err := shell.Call2(ctx, f.API, (*client.Client).Rollouts, f.environment, client.Page{})
	return list.Rollouts, err
}

func (f fleet) readRollout(ctx context.Context, id string) (model.Rollout, error) {
	return shell.Call1(ctx, f.API, (*client.Client).Rollout, id)
}

func (f fleet) readRelease(ctx context.Context, version string) (release.Release, error) {
	return shell.Call2(ctx, f.API, (*client.Client).Release, f.project(), version)
}

// readOutcome returns how a version has fared in the environment, or the zero value if it was never rolled out there.
func (f fleet) readOutcome(ctx context.Context, version string) (model.Outcome, error) {
	r, err := f.readRelease(ctx, version)
	i := slices.IndexFunc(r.Outcomes, func(o model.Outcome) bool { return o.Environment == f.environment })
	if i < 0 {
		return model.Outcome{}, err
	}
	return r.Outcomes[i], err
}

// poll calls look until it reports done, and prints its status whenever that changes.
func (f fleet) poll(ctx context.Context, look func() (done bool, status string, err error)) error {
	return f.Out.Poll(ctx, f.environment, look)
}

// retry repeats an idempotent step while the daemons are unavailable, for longer than a failover takes.
func (f fleet) retry(ctx context.Context, step func() error) error {
	err := step()
	if !envops.WorthWaiting(err) {
		return err
	}
	f.Out.Progress("trying again after: %v", err)
	return envops.Retry(ctx, func() error {
		// A read makes the client fail over if its daemon hangs. A write without an idempotency key never does.
		_, _ = f.readEnvironment(ctx)
		return step()
	})
}

// retrying is like fleet.retry for a request that has an answer.
func retrying[T any](ctx context.Context, f fleet, request func(context.Context) (T, error)) (answer T, err error) {
	err = f.retry(ctx, func() (err error) {
		answer, err = request(ctx)
		return err
	})
	return answer, err
}

// findRelease is like readRelease, but continues through an outage.
func (f fleet) findRelease(ctx context.Context, version string) (release.Release, error) {
	return retrying(ctx, f, func(ctx context.Context) (release.Release, error) { return f.readRelease(ctx, version) })
}
