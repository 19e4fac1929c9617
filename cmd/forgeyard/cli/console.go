// forgeyard console: a link that signs a browser in.

package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) consoleCommand() *cobra.Command {
	var req console.LinkRequest
	var address string
	c := &cobra.Command{
		Use: "console", Short: "Print a link that signs a browser in to the console", Args: noArguments,
		Long: "Print a link that is good for two minutes, on any daemon. The session has your permissions, and lasts eight hours or\n" +
			"until your token or certificate expires.",
		Example: "  forgeyard console\n  forgeyard console --read-only --address https://forge.example.com",
		RunE: func(c *cobra.Command, _ []string) error {
			link, err := call1(c.Context(), a, (*client.Client).ConsoleLink, req)
			if err != nil {
				return err
			}
			if path := link.URL[max(0, strings.Index(link.URL, "/console/")):]; address != "" {
				link.URL = strings.TrimSuffix(address, "/") + path
			} else if path == link.URL {
				link.URL = client.DefaultEndpoint + path
				a.note("the administration socket has no address for a browser; if the API is not at %s, add --address", client.DefaultEndpoint)
			}
			return a.print(result{doc: link, names: []string{link.URL}, draw: func(p *painter) {
				p.line("%s", link.URL)
				a.note("open it within two minutes; the session lasts until %s", stamp(link.SessionEnds))
			}})
		},
	}
	c.Flags().BoolVar(&req.ReadOnly, "read-only", false, "a session that can change nothing")
	c.Flags().StringVar(&address, "address", "", "the `URL` by which the browser reaches a daemon, if not the endpoint")
	return c
}
