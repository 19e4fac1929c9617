// This file implements forgeyard dev crash: makes one actor, loop or worker panic, so that its supervisor can be
// watched.

package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func crashCommand() *cobra.Command {
	var node string
	cmd := &cobra.Command{
		Use: "crash PATH", Short: "Make an actor, a loop or a worker panic", Args: cobra.ExactArgs(1), SuggestFor: []string{"panic"},
		Long: "Makes the entry with this path of `forgeyard actors` panic. A * stands for one part of the path, such as an epoch. " +
			"Its supervisor starts it again; only a crash of root ends the daemon.",
		Example: "  forgeyard dev crash roles/SchedulerLeader\n  forgeyard dev crash 'roles/SchedulerLeader/*/lease'\n" +
			"  forgeyard dev crash services/event-hub --node node-b",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := connect()
			if err != nil {
				return err
			}
			resp, err := c.http.PostForm("http://dev/crash", url.Values{"path": {args[0]}, "node": {node}})
			if err != nil {
				return fmt.Errorf("%w (%w)", errNoFleet, err)
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
			if err != nil || resp.StatusCode != http.StatusOK {
				return errors.Join(err, errors.New(strings.TrimSpace(string(text))))
			}
			_, err = cmd.OutOrStdout().Write(text)
			return err
		},
	}
	cmd.Flags().StringVar(&node, "node", "", "the daemon; by default the leader, or else the first one that has the path")
	return cmd
}

func serveCrash(f *fleet.Fleet) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		n, victim, err := findVictim(r.Context(), f, r.FormValue("path"), r.FormValue("node"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
		switch err := n.Crash(r.Context(), victim.Path); {
		case victim.Kind == model.KindRoot: // Ignore an error here: crashing the root actor may end the daemon before it responds.
			fmt.Fprintf(w, "root of %s panics, which ends the daemon. Start it again: forgeyard dev resume %[1]s\n", n.Name)
		case err != nil:
			http.Error(w, err.Error(), http.StatusConflict)
		default:
			fmt.Fprintf(w, "%s of %s panics. See it: forgeyard actors --tree --endpoint %s\n", victim.Path, n.Name, n.Endpoint())
		}
	}
}

// findVictim returns the first actor that matches the pattern. It searches the named daemon or, if name is empty, all daemons, preferring the leader.
func findVictim(ctx context.Context, f *fleet.Fleet, pattern, name string) (found *fleet.Node, victim model.ActorInfo, err error) {
	nodes := f.Nodes()
	if name != "" {
		n, err := f.Node(name)
		if err != nil {
			return nil, victim, err
		}
		nodes = []*fleet.Node{n}
	}
	matches := func(i model.ActorInfo) bool {
		matched, _ := path.Match(pattern, i.Path) // The error is ignored, so a malformed pattern matches nothing.
		return matched || i.Path == pattern
	}
	var unanswered error
	for _, n := range nodes {
		if n.State() != "running" {
			unanswered = errors.Join(unanswered, fmt.Errorf("%s is %s", n.Name, n.State()))
			continue
		}
		tree, err := n.Actors(ctx)
		unanswered = errors.Join(unanswered, err)
		leads := slices.ContainsFunc(tree.Actors, func(i model.ActorInfo) bool { return i.Kind == model.KindLeader })
		if i := slices.IndexFunc(tree.Actors, matches); i >= 0 && (found == nil || leads) {
			found, victim = n, tree.Actors[i]
		}
	}
	if found == nil {
		return nil, victim, errors.Join(fmt.Errorf("no actor, loop or worker has the path %q; list the paths with: forgeyard actors", pattern), unanswered)
	}
	return found, victim, nil
}
