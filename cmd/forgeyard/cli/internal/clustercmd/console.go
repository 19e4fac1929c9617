// This file implements `forgeyard console`, which prints a sign-in link for the web console.

package clustercmd

import (
	"context"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) consoleCommand() *cobra.Command {
	var req model.ConsoleLinkRequest
	var address string
	c := &cobra.Command{
		Use: "console", Short: "Print a link that signs a browser in to the console", Args: shell.NoArguments,
		Long: "Print a link that is good for two minutes, on any daemon. The session has your permissions, and lasts eight hours or\n" +
			"until your token or certificate expires or is revoked. It needs no sign-in provider. The link has the console's\n" +
			"public name while that works.",
		Example: "  forgeyard console\n  forgeyard console --read-only --address https://forge.example.com",
		RunE: func(c *cobra.Command, _ []string) error {
			a.AvoidSocket = true // Call the daemon over the network, not the admin socket. Only then does it know which address to put into the link.
			link, err := shell.Call1(c.Context(), a.App, (*client.Client).ConsoleLink, req)
			if err != nil {
				return err
			}
			if address == "" {
				address = a.publicAddress(c.Context(), link.URL)
			}
			if path := link.URL[max(0, strings.Index(link.URL, "/console/")):]; address != "" {
				link.URL = strings.TrimSuffix(address, "/") + path
			} else if path == link.URL {
				link.URL = client.DefaultEndpoint + path
				a.Note("the link uses the default address, because a browser cannot use the administration socket; if the API is not at %s, add --address",
					client.DefaultEndpoint)
			}
			return a.Print(shell.Result{Doc: link, Names: []string{link.URL}, Draw: func(p *shell.Painter) {
				p.Line("%s", link.URL)
				a.Note("open the link within two minutes; the session lasts until %s", shell.Stamp(link.SessionEnds))
			}})
		},
	}
	c.Flags().BoolVar(&req.ReadOnly, "read-only", false, "a session that can change nothing")
	c.Flags().StringVar(&address, "address", "", "the `URL` by which the browser reaches a daemon, if not the endpoint")
	return c
}

// publicAddress returns the console's public URL if the sign-in link should use it, and otherwise "". The link is a
// credential, so it uses that name only if the hosts are known to serve the console there.
func (a *app) publicAddress(ctx context.Context, link string) string {
	// Listing the domains fails if PostgreSQL is down or the user lacks the permission env.read. Ignore
	// that, because the sign-in link can use the daemon's own address instead.
	list, _ := shell.Call(ctx, a.App, (*client.Client).Domains)
	console := list.Console()
	if console.Name == "" {
		return ""
	}
	const apiPort = "7480"
	// The URL already uses the console's public host name.
	if u, err := url.Parse(link); err == nil && u.Hostname() == console.Name && u.Port() != apiPort {
		return ""
	}
	if !console.Works() {
		a.Note("https://%s does not work, so the link leads to the daemon itself; see: forgeyard domain list", console.Name)
		return ""
	}
	return "https://" + console.Name
}
