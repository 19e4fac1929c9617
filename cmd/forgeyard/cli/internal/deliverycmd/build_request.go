// This file implements forgeyard build start, rerun, approve and cancel, and waiting for a build.

package deliverycmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

var errNotBuilt = &access.Fault{Code: "FY-SRC-010", Message: "the build did not succeed"}

const (
	buildWaitUsage = "wait until the build has finished, and exit with 1 unless it has succeeded; " +
		"--timeout limits the wait"
	buildLiveUsage = "like --wait, but also wait for its rollouts; " +
		"exit with 1 unless it has gone live in every environment that it goes to"
)

func waitForBuildFlag(c *cobra.Command) *cobra.Command {
	shell.WaitFlags(c, buildWaitUsage).Flags().Bool("live", false, buildLiveUsage)
	c.MarkFlagsMutuallyExclusive("live", "detach")
	return c
}

// printBuild prints a build. If the command waits, it does that first.
func (a *app) printBuild(c *cobra.Command, b model.Build) (err error) {
	live, _ := c.Flags().GetBool("live") // The error is ignored, because every calling command has this flag.
	if !a.Waits(c) && !live {
		return a.Print(buildResult(b))
	}
	awaited := func(b model.Build) string {
		if r, open := rolloutToCome(b); live && open && b.State == model.Succeeded {
			return fmt.Sprintf("on its way to the environment %s  %s", r.Environment, r.Reason)
		}
		return unfinished(b)
	}
	if b, err = a.awaitBuild(c, b, awaited); err == nil {
		err = a.Print(buildResult(b))
	}
	if err == nil && b.State != model.Succeeded {
		err = errNotBuilt.Because("build %s finished in the state %s", buildName(b), b.State).Hinted("see: forgeyard build why %s", buildName(b))
	}
	if err == nil && live {
		err = requireLive(b)
	}
	return err
}

// unfinished describes the progress of an unfinished build. It returns "" for a finished one.
func unfinished(b model.Build) string {
	if b.State.Final() {
		return ""
	}
	return fmt.Sprintf("%s  %s", b.State, b.Reason)
}

// awaitBuild polls the build until the callback returns "". Until then, the callback returns a description
// of the build's state. Polling continues through a failover, and times out only if --timeout was given.
func (a *app) awaitBuild(c *cobra.Command, b model.Build, awaited func(model.Build) string) (model.Build, error) {
	ctx := c.Context()
	if c.Flags().Changed("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.Timeout)
		defer cancel()
	}
	said := ""
	for pace := envops.NewPace(); awaited(b) != ""; {
		if now := fmt.Sprintf("build %s is %s", buildName(b), awaited(b)); now != said && !a.Structured() {
			a.Note("%s", now)
			said = now
		}
		select {
		case <-time.After(pace.Next):
		case <-ctx.Done():
		}
		var now model.Build
		ok, err := pace.Look(ctx, func() (err error) { now, err = shell.Call1(ctx, a.App, (*client.Client).Build, b.ID); return err })
		switch {
		case ok:
			b = now
		case ctx.Err() != nil && c.Context().Err() == nil:
			return b, &client.Error{Problem: access.Problem{
				Code: client.CodeLost, Kind: "TransportFailure", OutcomeUnknown: true,
				Message: fmt.Sprintf("build %s is still %s after %s", buildName(b), strings.TrimSpace(awaited(b)),
					a.Timeout), Hint: "it is still in progress; see: forgeyard build why " + buildName(b),
			}}
		case ctx.Err() != nil:
			a.Note("the build continues; see: forgeyard build why %s", buildName(b))
			return b, ctx.Err()
		case err != nil:
			return b, err
		}
	}
	return b, nil
}

func (a *app) buildStartCommand() *cobra.Command {
	var key string
	c := &cobra.Command{
		Use: "start REPOSITORY [REF]", Short: "Build the current commit of a branch, a tag or pull/N", Args: shell.Args(1, 2, "REPOSITORY [REF]"),
		Long: "Build the current commit of a ref, by default of the default branch. " +
			"The file's `on` and its filters of paths do not apply to a branch or a tag.",
		RunE: func(c *cobra.Command, given []string) error {
			b, err := shell.Call2(c.Context(), a.App, (*client.Client).StartBuild, key, model.StartRequest{Repository: given[0], Ref: append(given, "")[1]})
			if err != nil {
				return err
			}
			return a.printBuild(c, b)
		},
	}
	c.Flags().StringVar(&key, "idempotency-key", "", "repeating the command with this key returns the same build")
	return waitForBuildFlag(c)
}

// buildVerb returns a command that sends a POST request about one build. The request is idempotent, so it may be retried at another daemon.
func (a *app) buildVerb(verb, short string, send shell.Method1[string, model.Build]) *cobra.Command {
	return &cobra.Command{
		Use: verb + " BUILD", Short: short, Args: shell.Args(1, 1, "BUILD"),
		RunE: func(c *cobra.Command, given []string) error {
			var b model.Build
			id, err := a.findBuild(c.Context(), given[0])
			if err == nil {
				b, err = shell.Call1(c.Context(), a.App, send, id)
			}
			if err != nil {
				return err
			}
			if verb == "cancel" {
				return a.printCancelledBuild(c, b)
			}
			return a.printBuild(c, b)
		},
	}
}

func (a *app) printCancelledBuild(c *cobra.Command, b model.Build) (err error) {
	if !b.State.Final() {
		b.Reason = "it is being cancelled"
	}
	if a.Waits(c) {
		if b, err = a.awaitBuild(c, b, unfinished); err != nil {
			return err
		}
	}
	return a.Print(buildResult(b))
}

func (a *app) buildRerunCommand() *cobra.Command {
	var key string
	var which runs.RerunRequest
	c := a.buildVerb("rerun", "Build a finished build's commit again, or only its failed jobs",
		func(c *client.Client, ctx context.Context, id string) (model.Build, error) {
			return c.RerunBuild(ctx, key, id, which)
		})
	shell.RerunFlags(c, &which)
	c.Flags().StringVar(&key, "idempotency-key", "", "repeating the command with this key returns the same build")
	return waitForBuildFlag(c)
}

func (a *app) buildApproveCommand() *cobra.Command {
	c := a.buildVerb("approve", "Let exactly this commit of a fork be built", (*client.Client).ApproveBuild)
	return waitForBuildFlag(c)
}

func (a *app) buildCancelCommand() *cobra.Command {
	var reason string
	c := a.buildVerb("cancel", "Cancel a build, or decline one that waits for approval",
		func(c *client.Client, ctx context.Context, id string) (model.Build, error) {
			return c.CancelBuildBecause(ctx, id, reason)
		})
	c.Flags().StringVar(&reason, "reason", "", "why, for the record")
	return shell.WaitFlags(c, "wait until the build has stopped")
}
