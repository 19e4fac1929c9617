// This file implements forgeyard deploy abort and rollback, and following a deployment to its end.

package deliverycmd

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const (
	deploymentPoll = 50 * time.Millisecond
	// deploymentWait is how long the CLI waits for a deployment unless --timeout is given. It is longer than the
	// defaults for the deployment's own limits: the timeout of its stage phase, and the lifetime of its tokens.
	deploymentWait = 5 * time.Minute
	rollingWait    = time.Hour
	rollingPoll    = 200 * time.Millisecond
)

// These errors report that a deployment did not go live while the command waited for it. Each error's kind determines the exit code.
var (
	errDeployRefused = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-DEPLOY-002", Hint: "nothing was changed; list every obstacle with: forgeyard deploy plan BUNDLE",
	}
	errDeployFailed  = &access.Fault{Code: "FY-DEPLOY-007", Hint: "the earlier revision stays live; see the nodes with: forgeyard deploy status"}
	errRollingFailed = &access.Fault{Code: "FY-DEPLOY-015", Hint: "see which image each node runs with: forgeyard deploy status"}
	errDeployPending = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-DEPLOY-014", Hint: "it is still in progress; see: forgeyard deploy status", OutcomeUnknown: true,
	}
)

func (a *app) deployRollbackCommand() *cobra.Command {
	var request model.RollbackRequest
	var force, yes, detach bool
	c := &cobra.Command{
		Use: "rollback", Short: "Deploy the revision that was live before", Args: shell.NoArguments,
		Long: "Deploy the revision that was live before the current one, or the empty set when there was none. " +
			"With --force the fleet's preconditions are skipped: the revision goes live in PostgreSQL at once, and each daemon loads it when it can. " +
			"That needs the administration socket or an admin certificate.",
		RunE: func(c *cobra.Command, _ []string) error {
			send := (*client.Client).RollBackDeployment
			if force {
				a.StepUp(c, nil)
				send = (*client.Client).ForceRollback
				if err := a.Confirm(c.Context(), yes, "a forced rollback checks no node, and a node that cannot load the revision stays unready",
					"Force it?"); err != nil {
					return err
				}
			}
			d, err := shell.Call2(c.Context(), a.App, send, "", request)
			if err != nil {
				return err
			}
			return a.concludeDeployment(c, d, detach)
		},
	}
	c.Flags().BoolVar(&request.Empty, "empty", false, "remove all modules instead")
	c.Flags().BoolVar(&force, "force", false, "skip the fleet's preconditions")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	shell.NoWaitFlag(c, &detach)
	return c
}

func (a *app) deployAbortCommand() *cobra.Command {
	return &cobra.Command{
		Use: "abort [DEPLOYMENT]", Short: "Stop a deployment that is not live yet", Args: shell.Args(0, 1, "[DEPLOYMENT]"),
		Long: "Stop a deployment, by default the one in flight. Nodes that applied its modules are rolled back. " +
			"A rolling deployment restores the node that is being replaced; those before it keep the new image.",
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.changeDeployment(c.Context(), given, (*client.Client).AbortDeployment)
			if err == nil {
				d, err = a.followDeployment(c, d)
			}
			if err != nil {
				return err
			}
			if err := a.Print(targetResult(d)); err != nil {
				return err
			}
			return checkRolledBack(d)
		},
	}
}

// checkRolledBack fails if a node has not confirmed its rollback after an abort.
func checkRolledBack(d model.TargetDocument) error {
	if d.Receipt == nil { // No node was changed.
		return nil
	}
	var unconfirmed []string
	for _, n := range d.Receipt.ExpectedNodes {
		if outcome := d.Receipt.NodeOutcomes[n.Node]; outcome == model.Unverified || outcome == model.Unreachable {
			unconfirmed = append(unconfirmed, n.Name)
		}
	}
	if unconfirmed == nil {
		return nil
	}
	fault := errDeployFailed
	if d.Image != "" {
		fault = errRollingFailed
	}
	return fault.Because("deployment %s has stopped, but its rollback was not confirmed by %s", d.ID, strings.Join(unconfirmed, ", "))
}

// concludeDeployment waits for a newly requested deployment, prints its receipt, and turns every outcome other than live into an error.
func (a *app) concludeDeployment(c *cobra.Command, d model.TargetDocument, detach bool) (err error) {
	if detach {
		return a.Print(targetResult(d))
	}
	if d.Image != "" {
		a.Note("deployment %s: image %s, one node at a time", d.ID, d.Image.Short())
	} else {
		a.Note("deployment %s: revision %s, %s", d.ID, d.Revision.Short(), numberOf(len(d.Modules), "module"))
	}
	if d.State == model.Built && !d.Forced && d.Image == "" {
		a.Note("  %-9s every node fetches, verifies and compiles the modules", "stage")
	}
	if d, err = a.followDeployment(c, d); err != nil {
		return err
	}
	if d.Receipt != nil || a.Structured() {
		if err := a.Print(targetResult(d)); err != nil {
			return err
		}
	}
	switch d.State {
	case model.Live:
		return nil
	case model.Reverted, model.Failed:
		if d.Image != "" {
			return errRollingFailed.Because("deployment %s failed: %s", d.ID, d.Cause)
		}
		return errDeployFailed.Because("deployment %s %s: %s", d.ID, d.State, d.Cause)
	}
	return errDeployRefused.Because("deployment %s finished in the state %s: %s", d.ID, d.State, d.Cause)
}

// followDeployment prints each phase of a deployment as it is reached. It keeps polling through a failover, or the loss of the daemon that it polls.
func (a *app) followDeployment(c *cobra.Command, d model.TargetDocument) (model.TargetDocument, error) {
	wait, poll := deploymentWait, deploymentPoll
	if d.Image != "" {
		wait, poll = rollingWait, rollingPoll
	}
	if c.Flags().Changed("timeout") {
		wait = a.Timeout
	}
	ctx, cancel := context.WithTimeout(c.Context(), wait)
	defer cancel()
	var finalizing time.Time
	var progress rollingProgress
	for shown := 0; ; {
		progress.note(a, d.Target)
		if d.Deployment != nil {
			for ; shown < len(d.Deployment.Steps); shown++ {
				a.noteStep(d.Target, shown)
			}
		}
		// Wait for the finalize phase to finish, because only then are the nodes ready again. The wait has a
		// timeout, in case the coordinator has died.
		if d.State == model.Live && d.Deployment.Phase == model.PhaseFinalize {
			if finalizing.IsZero() {
				finalizing = time.Now()
			}
			if time.Since(finalizing) > time.Second || ctx.Err() != nil {
				return d, nil
			}
		} else if d.State.Final() {
			return d, nil
		} else if ctx.Err() != nil {
			if err := c.Context().Err(); err != nil {
				return d, err
			}
			return d, errDeployPending.Because("deployment %s is still %s after %s", d.ID, d.State, wait)
		}
		select {
		case <-ctx.Done():
			continue
		case <-time.After(poll):
		}
		var refused *client.Error
		switch next, err := shell.Call1(ctx, a.App, (*client.Client).Deployment, d.ID); {
		case err == nil:
			d = next
		case errors.As(err, &refused) && refused.Status/100 == 4:
			return d, err
		}
	}
}

func (a *app) noteStep(t model.Target, i int) {
	d := t.Deployment
	nodes := d.Nodes
	switch d.Steps[i].Phase {
	case model.PhaseCanary:
		nodes = nodes[:1]
	case model.PhaseApply:
		nodes = nodes[1:]
	}
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	if len(names) > 0 {
		a.Note("  %-9s %s  +%s", string(d.Steps[i].Phase), strings.Join(names, ", "), shell.Span(d.Steps[i].At.Sub(t.RequestedAt).Milliseconds()))
	}
}
