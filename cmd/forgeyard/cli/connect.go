// This file implements forgeyard connect, which points a laptop's commands at a fleet.

package cli

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/secretcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

type connectionDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Address    string `json:"address"`
	Cluster    string `json:"cluster_id,omitempty"`
}

func (a *app) connectCommand() *cobra.Command {
	return &cobra.Command{
		Use: "connect ADDRESS", Short: "Remember a fleet's address and your token on this machine", Args: shell.Args(1, 1, "ADDRESS"),
		Long: "Test a token at a fleet's address, store both in ~/.config/forgeyard, and make that fleet the default of your commands. " +
			"The token comes from --token-file, a prompt or a pipe. An authority that you give with --ca is stored too. " +
			"forgeyard logout deletes the token.",
		Example: "  forgeyard connect https://server.example.org\n" +
			"  forgeyard connect https://server.example.org:7480 --ca api-ca.crt \\\n      --token-file colleague.token",
		RunE: func(c *cobra.Command, args []string) error { return a.connect(c.Context(), args[0]) },
	}
}

func (a *app) connect(ctx context.Context, given string) (err error) {
	var c shell.Connection
	if c.Address, err = readAddress(given); err != nil {
		return err
	}
	if c.Token, err = a.readOwnToken(ctx); err != nil {
		return err
	}
	if c.Cluster, err = a.testConnection(ctx, c); err != nil {
		return err
	}
	replaced, err := a.RememberConnection(c)
	if err != nil {
		return err
	}
	if replaced != "" {
		a.Note("your commands now connect to this fleet instead of the fleet of %s", replaced)
	}
	if names := a.Overrides(); names != nil {
		a.Note("warning: this shell's variables take precedence until you run: unset %s", strings.Join(names, " "))
	}
	doc := connectionDocument{APIVersion: shell.APIVersion, Kind: "Connection", Address: c.Address, Cluster: c.Cluster}
	return a.Print(shell.Result{Doc: doc, Names: []string{c.Address}, Draw: func(p *shell.Painter) {
		p.Line("connected to %s", c.Address)
		p.Prose("to see the environments: forgeyard env list")
		if c.Cluster != "" { // Print the console's link only if the token may read the cluster's ID, because the console needs the same permission.
			p.Prose("to open the console: forgeyard console")
		}
	}})
}

// readAddress parses a fleet's address, given as a host name or as any link to the console. Its errors do not quote the
// input, which may be a token or a sign-in link.
func readAddress(given string) (string, error) {
	given = strings.TrimSpace(given)
	if !strings.Contains(given, "://") {
		given = "https://" + given
	}
	const hint = "for example: forgeyard connect https://server.example.org"
	u, err := url.Parse(given)
	switch {
	case err != nil || u.User != nil || u.Scheme != "https" && u.Scheme != "http", !strings.ContainsAny(u.Host, ".:") && u.Host != "localhost":
		return "", shell.Usagef(hint, "ADDRESS is not the https:// address of a fleet")
	case u.Scheme == "http" && !config.Loopback(net.JoinHostPort(u.Hostname(), "80")):
		return "", shell.Usagef(hint, "over http:// anybody on the way could read your token")
	}
	return u.Scheme + "://" + strings.ToLower(u.Host), nil
}

func (a *app) readOwnToken(ctx context.Context) (client.Token, error) {
	token, err := a.GivenToken()
	if token != "" || err != nil {
		return token, err
	}
	text, err := secretcmd.ReadValue(ctx, a.App, "TOKEN")
	if err == nil {
		token, err = shell.ReadToken("", text)
	}
	if err == nil && token == "" {
		err = shell.Usagef("an admin creates one with: forgeyard token create NAME --developer PROJECT; give it with --token-file, or pipe it in",
			"no token was given")
	}
	return token, err
}

// testConnection checks that the fleet accepts the connection's token. It also returns the cluster's
// id, if the token has permission to read the cluster's status.
func (a *app) testConnection(ctx context.Context, c shell.Connection) (cluster string, err error) {
	api, err := a.ClientOf(ctx, c)
	if err != nil {
		return "", err
	}
	defer api.Close()
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	status, err := api.ClusterStatus(ctx)
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Problem.Code == access.ErrDenied.Code {
		return "", nil
	}
	return status.ClusterID.String(), err
}
