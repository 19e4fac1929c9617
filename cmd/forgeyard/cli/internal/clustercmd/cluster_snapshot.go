// This file implements forgeyard cluster snapshot list|export|import.

package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/raftrecovery"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) snapshotCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "snapshot", Short: "List, export and import snapshots of the coordination state"})
	c.AddCommand(a.snapshotListCommand(), a.snapshotExportCommand(), a.snapshotImportCommand())
	return c
}

func (a *app) snapshotListCommand() *cobra.Command {
	var file string
	c := &cobra.Command{
		Use: "list", Short: "List the snapshots in one node's store, and check each", Args: shell.NoArguments,
		Example: "  forgeyard cluster snapshot list\n  forgeyard cluster snapshot list --config forgeyard.ron",
		RunE: func(c *cobra.Command, _ []string) error {
			list, err := a.listSnapshots(c.Context(), file)
			if err != nil {
				return err
			}
			var names []string
			for _, s := range list.Items {
				names = append(names, "snapshot/"+s.ID)
			}
			return a.Print(shell.Result{Doc: list, Names: names, Draw: func(p *shell.Painter) {
				p.Line("%s has %d %s; an export does not depend on them", list.Node, len(list.Items), shell.Plural(len(list.Items), "snapshot"))
				for _, s := range list.Items {
					state := p.Good("whole")
					if s.Problem != "" {
						state = p.Bad("damaged")
					}
					p.Line("  entry %d of term %d, %s, written %s: %s", s.Index, s.Term, shell.BytesText(s.Bytes), s.Written.Format(time.RFC3339), state)
				}
			}})
		},
	}
	c.Flags().StringVar(&file, "config", "", "read the data directory of this configuration `file`")
	return c
}

func (a *app) listSnapshots(ctx context.Context, file string) (list model.SnapshotList, err error) {
	if file == "" {
		list, err = shell.Call(ctx, a.App, (*client.Client).Snapshots)
		return list, err
	}
	l, err := a.Load(ctx, file)
	if err != nil {
		return list, err
	}
	return raftrecovery.List(raftrecovery.FilesOf(l.Config, cluster.Identity{}))
}

const outdatedExport = `warning: no leader has confirmed this state, so it may be outdated.
  A token or certificate that was revoked later would work again after an import.
  Keep your earlier exports, and export again when the cluster has a quorum.`

func (a *app) snapshotExportCommand() *cobra.Command {
	var file string
	c := &cobra.Command{
		Use: "export FILE", Short: "Write a node's current coordination state to a new file", Args: shell.Args(1, 1, "FILE"),
		Long: "Export members, roles, maintenance and revocations; the state holds no secret. This needs neither a quorum nor PostgreSQL. " +
			"The command prefers an endpoint whose state a leader confirms. If there is none, it exports the newest state and prints a warning.",
		Example: "  forgeyard cluster snapshot export raft.snapshot\n  forgeyard cluster snapshot export raft.snapshot --config forgeyard.ron",
		RunE: func(c *cobra.Command, paths []string) (err error) {
			var e model.SnapshotExport
			if file != "" {
				err = a.withStopped(c.Context(), file, func(node *raftrecovery.Stopped) (err error) {
					e, err = node.Export(c.Context())
					return err
				})
			} else {
				e, err = shell.Call(c.Context(), a.App, (*client.Client).ExportSnapshot)
			}
			if err != nil {
				return err
			}
			if err := raftrecovery.WriteFile(paths[0], e.Content); err != nil {
				return &shell.Refusal{Message: fmt.Sprintf("the snapshot was not written: %v", err), Hint: "name a new file in a directory that exists"}
			}
			e.Content = nil
			if !e.Current {
				fmt.Fprintln(a.IO.Err, outdatedExport)
			}
			return a.Print(shell.Result{Doc: e, Names: []string{"snapshot/" + paths[0]}, Draw: func(p *shell.Painter) {
				p.Line("%s %s", p.Good("exported"), paths[0])
				p.Line("  cluster  %s", e.ClusterID.String())
				p.Line("  state    entry %d of term %d, generation %d, epoch %d", e.Index, e.Term, e.Generation, e.Epoch)
				p.Line("  sha256   %s", e.SHA256)
			}})
		},
	}
	c.Flags().StringVar(&file, "config", "", "read the stopped node of this configuration `file`")
	return c
}

func (a *app) snapshotImportCommand() *cobra.Command {
	var flags offlineFlags
	var from raftrecovery.Source
	c := &cobra.Command{
		Use: "import FILE", Short: "Recover the quorum on this stopped node from an exported file", Args: shell.Args(1, 1, "FILE"),
		Long:    "The same as forgeyard cluster recover quorum --snapshot FILE. It is for a cluster that has lost every voter.",
		Example: "  forgeyard cluster snapshot import raft.snapshot --sha256 DIGEST --dry-run",
		RunE: func(c *cobra.Command, paths []string) error {
			from.Snapshot = paths[0]
			return a.recoverQuorum(c.Context(), flags, from)
		},
	}
	flags.register(c, "the cluster's `id`")
	registerChoices(c, &from.StoreChoices)
	c.Flags().StringVar(&from.SHA256, "sha256", "", "the `digest` that the export printed")
	return c
}
