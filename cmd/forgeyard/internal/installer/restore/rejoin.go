// This file has the steps that connect the other machines to the restored daemons, and resume the backups.

package restore

import (
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// running has the steps that follow the start of the daemons.
type running struct {
	fleet        installer.Fleet
	machines     apply.Command
	recovery     setup.Recovery
	progress     *setup.Progress
	outcome      *Outcome
	onThisServer bool
}

// inSession gives a step a connection to the daemons.
func inSession(do func(*running, context.Context, installer.Session) error) func(*running, context.Context) error {
	return func(r *running, ctx context.Context) error {
		return r.fleet.WithSession(func(s installer.Session) error { return do(r, ctx, s) })
	}
}

func (r *running) allowChanges(ctx context.Context, s installer.Session) error {
	return revive.AllowChanges(ctx, s, *r.progress.Move)
}

// revokeLost revokes the certificates of the lost machines.
func (r *running) revokeLost(ctx context.Context) error {
	for _, request := range r.progress.Revocations {
		err := envops.Until(ctx, installer.SpareWithin, installer.PollEvery, func() (bool, error) {
			_, err := installer.Call1(ctx, r.fleet, installer.API.Revoke, request)
			return false, err
		})
		if err != nil {
			return errRestore.Wrap(err, "the old certificate of the %s was not revoked", request.Holder)
		}
	}
	return nil
}

// connect runs Apply for a machine that has no daemon, to connect it to the restored fleet. It skips a machine that does not answer.
func (r *running) connect(ctx context.Context, host string) error {
	if _, err := r.fleet.Machines.Inspect(ctx, host, nil); err != nil {
		r.outcome.Notes = append(r.outcome.Notes,
			fmt.Sprintf("%s does not answer; when it does, run forgeyard fleet apply, or else: forgeyard fleet remove %[1]s --lost", host))
		return nil
	}
	if err := r.machines.Apply(ctx, []string{host}); err != nil {
		r.outcome.Notes = append(r.outcome.Notes, fmt.Sprintf("%s is not connected: %v", host, err))
		return installer.ErrHost.Because("%s is not connected", host).Hinted("fix it, or take it out with forgeyard fleet remove; then repeat the command")
	}
	return nil
}

// handOverToSuccessor copies the labels of a replaced host to its replacement, and removes the replaced machine from the fleet's lists.
func (r *running) handOverToSuccessor(ctx context.Context, host string) error {
	former, name := r.formerName(host), r.progress.Replaced[host]
	if former == r.fleet.Folder.NameOf(name) { // There is nothing to hand over if the machine has returned to its original address, and so has the same name.
		return nil
	}
	old, err := r.fleet.Link(ctx, setup.Label(former))
	if name != "" && len(old.Labels) > 0 {
		if _, err := installer.Label(ctx, r.fleet, []string{name}, old.Labels); err != nil { // Ignore Label's notes, because listLosses prints the same ones.
			return err
		}
	}
	if err != nil {
		return errRestore.Wrap(err, "%s did not get the labels of %s", name, host)
	}
	for _, role := range setup.Roles() {
		if err := r.fleet.Unlist(ctx, former, role); err != nil {
			r.outcome.Notes = append(r.outcome.Notes, err.Error())
		}
	}
	return nil
}

func (r *running) resumeBackups(ctx context.Context) error {
	backups := installer.Backups{Fleet: r.fleet, Overwrite: true}
	state, err := backups.State(ctx)
	if err == nil {
		_, err = backups.SetUp(ctx, r.recovery, state.KeepAll)
	}
	if err != nil {
		return installer.ErrBackup.Because("the fleet runs, but does not back itself up yet: %v", err).
			Hinted("fix the cause, and repeat forgeyard fleet restore")
	}
	return nil
}
