// This file implements forgeyard cluster recover quorum, which works offline on one node's data directory.

package clustercmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
)

// offlineFlags are the flags of a command that changes a stopped node.
type offlineFlags struct {
	config, confirm string
	dryRun          bool
}

func (f *offlineFlags) register(c *cobra.Command, confirmation string) {
	c.Flags().StringVar(&f.config, "config", "", "the node's configuration `file` (default: as the daemon)")
	c.Flags().StringVar(&f.confirm, "confirm", "", confirmation+", instead of typing it")
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the plan and change nothing")
}

// withStopped runs the callback while the configured node's daemon is stopped and prevented from starting.
func (a *app) withStopped(ctx context.Context, file string, do func(*raftrecovery.Stopped) error) error {
	l, err := a.Load(ctx, file)
	if err != nil {
		return err
	}
	node, err := raftrecovery.Open(l.Config)
	if err != nil {
		return err
	}
	return errors.Join(do(node), node.Close())
}

func (a *app) recoverQuorumCommand() *cobra.Command {
	var flags offlineFlags
	var from raftrecovery.Source
	c := &cobra.Command{
		Use: "quorum", Short: "Make this stopped node the only voter after the quorum is lost", Args: shell.NoArguments,
		Long: "Begin a new Raft history on this node, when most voters are permanently lost. Stop every daemon first; PostgreSQL must run.\n" +
			"The state comes from this node's store, an exported snapshot, or PostgreSQL alone. Every other member is removed\n" +
			"and must join again. Running jobs are stopped and run again. No user data changes, and no file is deleted.",
		Example: "  forgeyard cluster recover quorum --config forgeyard.ron --dry-run\n  forgeyard cluster " +
			"recover quorum --config forgeyard.ron --from-database",
		RunE: func(c *cobra.Command, _ []string) error { return a.recoverQuorum(c.Context(), flags, from) },
	}
	flags.register(c, "the cluster's `id`")
	registerChoices(c, &from.StoreChoices)
	c.Flags().StringVar(&from.Snapshot, "snapshot", "", "recover from this exported `file`")
	c.Flags().StringVar(&from.SHA256, "sha256", "", "the `digest` that the export printed")
	c.Flags().BoolVar(&from.Database, "from-database", false, "recover from PostgreSQL alone")
	return c
}

func (a *app) recoverQuorum(ctx context.Context, flags offlineFlags, from raftrecovery.Source) error {
	switch {
	case from.Database && from.Snapshot != "":
		return shell.Usagef("prefer the snapshot: it also holds revocations and maintenance", "--snapshot and --from-database exclude each other")
	case (from.Snapshot == "") != (from.SHA256 == ""):
		return shell.Usagef("the export printed the digest; sha256sum prints that of a file you trust", "a snapshot and --sha256 must be given together")
	}
	return a.withStopped(ctx, flags.config, func(node *raftrecovery.Stopped) error {
		if flags.confirm == "" || flags.dryRun {
			plan, err := node.Plan(ctx, from)
			if err != nil {
				return err
			}
			if err := errors.Join(a.Print(quorumRecoveryResult(plan)), plan.Alive(),
				storesite.Refusal(plan.Store, from.StoreChoices)); err != nil || flags.dryRun {
				return err
			}
			if flags.confirm, err = a.AskForName(ctx, "a recovery cannot be undone, and the old voters must stay stopped",
				plan.ClusterID.String()); err != nil {
				return err
			}
		}
		plan, err := node.Recover(ctx, from, flags.confirm)
		if err != nil {
			return err
		}
		return a.Print(quorumRecoveryResult(plan))
	})
}

func quorumRecoveryResult(plan raftrecovery.Plan) shell.Result {
	return shell.Result{Doc: plan, Names: []string{"cluster/" + plan.ClusterID.String()}, Draw: func(p *shell.Painter) {
		row := func(name, format string, args ...any) {
			p.Hanging(13, "  %-10s %s", name, fmt.Sprintf(format, args...))
		}
		if plan.SetAside != "" {
			p.Line("%s: %s is the only voter, in generation %d", p.Good("recovered"), plan.Node, plan.To)
		} else {
			p.Line("%s: %s becomes the only voter", p.Warn("plan"), plan.Node)
		}
		row("cluster", "%s", plan.ClusterID)
		if at := plan.Position; at.Index > 0 {
			plan.Source += fmt.Sprintf(", up to entry %d of term %d", at.Index, at.Term)
		}
		row("source", "%s", plan.Source)
		for _, peer := range plan.Peers {
			row("peer", "%s: %s", peer, peer.Presence)
		}
		row("database", "%s, written to by %d %s", plan.Database.Server, len(plan.Writers), shell.Plural(len(plan.Writers), "daemon"))
		row("generation", "%d -> %d; every role takes an epoch above %d and reconciles", plan.From, plan.To, plan.Epoch)
		row("jobs", "%d unfinished; those that are running are stopped and run again", plan.Database.UnfinishedJobs)
		drawSurvey(p, plan.Store)
		for _, note := range plan.Notes {
			row("note", "%s", note)
		}
		if plan.SetAside != "" {
			row("old files", "%s", plan.SetAside)
			row("next", "start this node's daemon, then let new voters join: forgeyard cluster add")
		}
	}}
}
