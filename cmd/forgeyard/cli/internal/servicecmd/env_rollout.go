// This file implements forgeyard env deploy, rollback, restart, stop and abort, and follows a rollout to its end.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var (
	errNotLive     = &access.Fault{Code: "FY-SVC-010", Message: "the rollout did not go live"}
	errNotSwitched = &access.Fault{Code: "FY-SVC-011", Message: "the rollout is live, but at least one host has not switched to it"}
)

// These constants say how long --wait gives a host to switch to the new version once the rollout is live.
const (
	troublePatience = time.Minute
	switchPatience  = 5 * time.Minute // Draining the old worker and starting the new one may take this long.
)

const absentUsage = "the number of absent hosts that may be left out; they catch up when they return"

// rolloutCommand returns a command that requests a rollout. The command's flags may set fields of the request that is passed in.
func (a *app) rolloutCommand(action model.Action, c *cobra.Command, in *model.RolloutRequest) *cobra.Command {
	var watched, yes bool
	var key string
	var absent int
	c.RunE = withEnv(func(c *cobra.Command, name string, version []string) error {
		if err := refuseEmpty(c, "to"); err != nil {
			return err
		}
		if len(version) > 0 {
			in.Version = version[0]
		}
		if c.Flags().Changed("absent") {
			in.Absent = &absent
		}
		r, err := (&consent{a, yes}).requestRollout(c.Context(), key, name, action, *in)
		if err != nil {
			return err
		}
		if watched {
			return a.withinTimeout(c, r.Environment, func() error { return a.printWatched(c, r) })
		}
		return a.printRollout(c, r, a.Waits(c), model.Live)
	})
	goal := "every host has switched"
	if action == model.Stop {
		goal = "every process has exited on every host"
	}
	shell.WaitFlags(c, "wait until "+goal+", and exit with 1 if not; --timeout limits the wait")
	c.Flags().StringVar(&key, "idempotency-key", "", "repeating the command with this key returns the same rollout")
	if action != model.Stop {
		c.Flags().BoolVarP(&yes, "yes", "y", false, discardUsage)
	}
	if action == model.Deploy || action == model.Restart {
		c.Flags().IntVar(&absent, "absent", 0, absentUsage)
		c.Flags().BoolVar(&watched, "wait-for-watch", false,
			"like --wait, but also wait for the end of the post-rollout watch period, and exit with 1 if it fails")
		c.MarkFlagsMutuallyExclusive("wait-for-watch", "detach")
	}
	return c
}

func (a *app) envDeployCommand() *cobra.Command {
	var in model.RolloutRequest
	c := a.rolloutCommand(model.Deploy, &cobra.Command{
		Use: "deploy ENV [VERSION]", Short: "Deploy a release to every host, or to none", Args: shell.Args(1, 2, "ENV [VERSION]"),
		Long:    "Deploy a release of the environment's project. Without VERSION, deploy the one that is live, or was until a stop, with the current settings.",
		Example: "  forgeyard env deploy shop/production 1.4.0",
	}, &in)
	c.Flags().BoolVar(&in.SkipBackup, "skip-backup", false,
		"migrate without backing the database up first; the audit log records that")
	dropVolumeFlag(c, &in.DropVolumes)
	return c
}

func (a *app) envRollbackCommand() *cobra.Command {
	var in model.RolloutRequest
	c := a.rolloutCommand(model.Rollback, &cobra.Command{
		Use: "rollback ENV", Short: "Go back to the previous revision, with its variables", Args: shell.Args(1, 1, "ENV"),
		Long: "Go back to the revision before the live one. It replaces any rollout in progress, never runs the before command, and waits for no host. " +
			"It changes no data; forgeyard env undo does. " +
			"If the last rollout was taken back already, it changes nothing without --to.",
	}, &in)
	c.Flags().StringVar(&in.Version, "to", "", "go back to this version, which has been live before")
	return c
}

func (a *app) envRestartCommand() *cobra.Command {
	return a.rolloutCommand(model.Restart, &cobra.Command{
		Use: "restart ENV", Short: "Restart the live revision, as after changing a secret", Args: shell.Args(1, 1, "ENV"),
	}, &model.RolloutRequest{})
}

func (a *app) envStopCommand() *cobra.Command {
	var yes bool
	c := a.rolloutCommand(model.Stop,
		&cobra.Command{Use: "stop ENV", Short: "Stop the service on all its hosts", Args: shell.Args(1, 1, "ENV")}, &model.RolloutRequest{})
	request := c.RunE
	c.RunE = withEnv(func(c *cobra.Command, name string, _ []string) error {
		if err := a.confirmStop(c.Context(), name, yes); err != nil {
			return err
		}
		return request(c, []string{name})
	})
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return c
}

func (a *app) envAbortCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "abort ENV", Short: "Cancel the rollouts in progress; all hosts switch back", Args: shell.Args(1, 1, "ENV"),
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			l, err := shell.Call2(c.Context(), a.App, (*client.Client).Rollouts, name, client.Page{})
			if err != nil {
				return err
			}
			var oldest model.Rollout
			for _, r := range l.Rollouts { // Abort the newest first, so that no queued rollout starts when the running one ends.
				if r.State.Final() {
					continue
				}
				if oldest, err = shell.Call1(c.Context(), a.App, (*client.Client).AbortRollout, r.ID); err != nil {
					return err
				}
			}
			if name := c.Flags().Arg(0); oldest.ID == "" {
				return model.ErrState.Because("%s has no rollout in progress", name).Hinted("to roll back the live version: forgeyard env rollback %s", name)
			}
			return a.printRollout(c, oldest, a.Waits(c), model.Reverted, model.Aborted)
		}),
	}
	return shell.WaitFlags(c, "wait until every host has confirmed, and exit with 1 if not")
}

// printRollout prints a rollout. If "wait" is true, it first waits for the rollout to finish, and
// returns an error unless the final state is listed in "wanted".
func (a *app) printRollout(c *cobra.Command, r model.Rollout, wait bool, wanted ...model.State) (err error) {
	if !wait {
		if r.Action != model.Stop {
			a.noteMaintenance(c.Context(), r.Environment)
		}
		return a.Print(rolloutOutcome(r, false))
	}
	if r, err = a.awaitRollout(c, r); err != nil {
		return err
	}
	failure, reopening := judgeRollout(a.Names(), r, wanted), a.awaitReopening(c.Context(), a.closedBy(c.Context(), r))
	if failure == nil {
		a.noteAfterRollout(c.Context(), r)
		failure = reopening
	}
	if err := a.Print(rolloutOutcome(r, failure != nil && r.State != model.Live)); err != nil {
		return err
	}
	return failure
}

// noteAfterRollout says what a rollout's success does not prove.
func (a *app) noteAfterRollout(ctx context.Context, r model.Rollout) {
	a.noteHostWarning(r)
	switch {
	case r.State != model.Live:
	case r.Action == model.Deploy, len(r.Variables) > 0 && r.Action == model.Restart:
		a.noteWatch(ctx, r.Environment)
	case r.Action == model.Restore:
		a.warnOfMismatches(ctx, r.Environment)
		a.noteDiscarded(ctx, r)
	case r.Action == model.Rollback && r.Undo == nil:
		a.warnOfMismatch(ctx, r.Environment)
	}
	if r.State == model.Live && r.Action != model.Stop && r.PartOfUndo == "" {
		a.noteMaintenance(ctx, r.Environment)
	}
}

// noteMaintenance says that visitors do not reach the environment, whatever a rollout has achieved. The caller may lack
// the permission to see that.
func (a *app) noteMaintenance(ctx context.Context, name string) {
	if e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name); err == nil && e.Maintenance != nil {
		a.Note("note: the site is still in maintenance; to open it: forgeyard env maintenance off %s", name)
	}
}

// judgeRollout returns an error unless a finished rollout has one of the wanted states on all its hosts.
func judgeRollout(names *versionname.Namer, r model.Rollout, wanted []model.State) error {
	switch behind := hostsBehind(r); {
	case !slices.Contains(wanted, r.State):
		return notLive(names, r)
	case r.Undone:
		return errNotLive.Because("the rollout went live, but is now being rolled back").Hinted("see: forgeyard env receipt %s", r.Environment)
	case remaining(r) != "":
		return errNotSwitched.Because("the request to stop was recorded, but these processes have not exited: %s", remaining(r)).
			Hinted("see: forgeyard env status %s", r.Environment)
	case behind != nil:
		return errNotSwitched.Because("the rollout is live, but these hosts have not switched to it: %s", strings.Join(behind, ", ")).
			Hinted("see: forgeyard env status %s", r.Environment)
	}
	return nil
}

// remaining describes the processes that still run on the connected hosts after a stop, or returns "".
func remaining(r model.Rollout) string {
	var all []string
	for _, h := range r.Hosts {
		if r.Action == model.Stop && h.Present && h.Remains != "" {
			all = append(all, h.Remains+" on "+h.Name)
		}
	}
	return strings.Join(all, ", ")
}

// noteHostWarning prints the warning of the first host that has one, such as the firewall rule that the service needs.
func (a *app) noteHostWarning(r model.Rollout) {
	if i := slices.IndexFunc(r.Hosts, func(h model.HostStatus) bool { return h.Warning != "" }); i >= 0 {
		a.Note("warning: %s: %s", r.Hosts[i].Name, r.Hosts[i].Warning)
	}
}

// mayYetSwitch reports whether a host may still switch to a rollout that has been live for the given time.
func mayYetSwitch(r model.Rollout, live time.Duration) bool {
	return r.State == model.Live && slices.ContainsFunc(r.Hosts, func(h model.HostStatus) bool {
		switch {
		case h.Current, h.GaveUp && h.Healthy:
			return false
		case h.Unknown:
			return live < switchPatience
		case !h.Present:
			return live < envops.AbsentLimit
		// The environment is being stopped, and processes remain. Keep waiting, because the host kills each
		// one after its drain period or its timeout.
		case h.Remains != "" && r.Action == model.Stop:
			return true
		case h.Problem != "" || h.Holds || h.Rejected != "":
			return live < troublePatience
		}
		return live < switchPatience
	})
}

// hostsBehind names the hosts of a live rollout that do not serve it yet.
func hostsBehind(r model.Rollout) (names []string) {
	for _, h := range r.Hosts {
		if r.State == model.Live && !h.Current {
			names = append(names, h.Name)
		}
	}
	return names
}

// awaitRollout polls until the rollout has ended and its hosts have switched. It keeps polling through a failover, and
// only an explicit --timeout ends it early.
func (a *app) awaitRollout(c *cobra.Command, r model.Rollout) (model.Rollout, error) {
	return a.awaitRolloutAt(c, r, envops.NewPace())
}

func (a *app) awaitRolloutAt(c *cobra.Command, r model.Rollout, pace *envops.Pace) (model.Rollout, error) {
	ctx := c.Context()
	if c.Flags().Changed("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.Timeout)
		defer cancel()
	}
	view := rolloutView{app: a}
	defer view.erase()
	migration := migrationLog{view: &view}
	undecided := time.Now()
	finished := func() bool {
		migration.show(ctx, r)
		if !r.State.Final() {
			undecided = time.Now()
		} else if r.Undone || !mayYetSwitch(r, time.Since(undecided)) {
			return true
		}
		view.show(r)
		return false
	}
	err := pace.Follow(ctx, finished, func() error {
		now, err := shell.Call2(ctx, a.App, (*client.Client).AwaitRollout, r.ID, pace.Hold)
		if err == nil {
			r = now
		}
		return err
	})
	switch {
	case err == nil || ctx.Err() == nil:
		return r, err
	case c.Context().Err() != nil:
		view.erase()
		a.Note("the rollout continues; to abort it: forgeyard env abort %s", r.Environment)
		return r, err
	case remaining(r) != "":
		return r, nil // The caller reports which processes remain.
	}
	return r, &client.Error{Problem: access.Problem{
		Code: client.CodeLost, Kind: "TransportFailure", OutcomeUnknown: true,
		Message: fmt.Sprintf("rollout %s is still %s after %s", r.ID, r.State, a.Timeout),
		Hint:    "it is still in progress; see: forgeyard env status " + r.Environment,
	}}
}
