// This file waits for the applications that an undo or a restore has stopped, because they use its data.

package servicecmd

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// reopenPatience is how long a command waits for such an application to serve again.
const reopenPatience = 2 * time.Minute

// closedBy returns the environments that start again after a rollout has ended. After a failed restore, those include
// the restored one, if it was stopped for the switch.
func (a *app) closedBy(ctx context.Context, r model.Rollout) []string {
	if r.Action != model.Restore || r.State == model.Live {
		return r.Closes
	}
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, r.Environment)
	if err == nil && (e.AwaitsData || e.Live != nil && e.Live.RequestedAt.After(r.RequestedAt)) {
		return append([]string{r.Environment}, r.Closes...)
	}
	return r.Closes
}

// awaitReopening waits until each of the applications serves again, and says what it runs. It returns an error if one
// does not. It passes over those that the caller may not see, or that a person has stopped.
func (a *app) awaitReopening(ctx context.Context, names []string) (failure error) {
	began := time.Now()
	for _, name := range names {
		read := func(ctx context.Context) (model.Environment, error) {
			return shell.Call1(ctx, a.App, (*client.Client).Environment, name)
		}
		if e, err := read(ctx); err != nil || !e.AwaitsData && !envops.IsStarted(e) {
			continue
		}
		e, err := envops.Await(ctx, a.progress, read, func(e model.Environment) (bool, string, error) {
			gaveUp := slices.ContainsFunc(e.Hosts, func(h model.HostStatus) bool { return h.GaveUp })
			isOver := hasReopened(e) || gaveUp || !e.AwaitsData && envops.IsStopped(e)
			return isOver || time.Since(began) > reopenPatience, "waiting for " + name + " to serve again", nil
		})
		switch {
		case err != nil:
			return err
		case hasReopened(e):
			a.Note("%s runs %s", name, a.Names().Name(name, e.Live.Version))
		default:
			failure = errNotSwitched.Because("%s uses that data, and has not started again", name).
				Hinted("see: forgeyard env status %s", name)
		}
	}
	return failure
}

func hasReopened(e model.Environment) bool {
	isBehind := func(h model.HostStatus) bool { return envops.IsAvailable(h) && !(h.Current && h.Healthy) }
	return !e.AwaitsData && envops.IsStarted(e) && !slices.ContainsFunc(e.Hosts, isBehind)
}
