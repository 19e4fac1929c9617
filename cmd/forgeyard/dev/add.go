// This file implements forgeyard dev add: one more daemon in the running fleet.

package dev

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func addCommand() *cobra.Command {
	var observer bool
	cmd := &cobra.Command{
		Use: "add", Short: "Start one more daemon, which joins as a learner", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := connect()
			if err != nil {
				return err
			}
			resp, err := c.http.Post(fmt.Sprintf("http://dev/add?observer=%t", observer), "", nil)
			if err != nil {
				return fmt.Errorf("%w (%w)", errNoFleet, err)
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
			if err != nil {
				return err
			}
			if resp.StatusCode != http.StatusOK {
				return fmt.Errorf("add a daemon: %s", strings.TrimSpace(string(body)))
			}
			_, err = cmd.OutOrStdout().Write(body)
			return err
		},
	}
	cmd.Flags().BoolVar(&observer, "observer", false, "join as an observer, which has no Raft log and no vote")
	return cmd
}

// serveAdd returns the handler that adds a daemon. Its response is the text that `dev add` prints.
func serveAdd(f *fleet.Fleet) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		observer := r.URL.Query().Get("observer") == "true"
		switch n, err := f.AddNode(r.Context(), observer); {
		case err != nil:
			http.Error(w, err.Error(), http.StatusConflict)
		case observer:
			fmt.Fprintf(w, "%s joined as an observer; its API is %s\n", n.Name, n.Endpoint())
		default:
			fmt.Fprintf(w, "%s joined as a learner; its API is %s\nGive it a vote: forgeyard cluster promote %[1]s\n", n.Name, n.Endpoint())
		}
	}
}

// adminEndpoints lists the administration sockets, which commands such as cluster remove need.
func adminEndpoints(s Status) string {
	var sockets []string
	for _, n := range s.Nodes {
		sockets = append(sockets, "unix://"+filepath.Join(s.Dir, n.Name, "data", "admin.sock"))
	}
	return strings.Join(sockets, ",")
}
