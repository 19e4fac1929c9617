// This file implements forgeyard domain list, set, remove and authority.

package servicecmd

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// DomainCommand returns "forgeyard domain".
func DomainCommand(invocation *shell.App) *cobra.Command {
	a := &app{invocation}
	c := shell.Group(&cobra.Command{
		Use: "domain", Short: "See domains, and store certificates of your own",
		Long: "An environment gets its domains from the field domains of its file; see: forgeyard env set --help",
	})
	c.AddCommand(a.domainListCommand(), a.domainSetCommand(), a.domainRemoveCommand(), a.domainAuthorityCommand())
	return c
}

func domainsResult(l model.DomainList) shell.Result {
	var names []string
	for _, d := range l.Domains {
		names = append(names, "domain/"+d.Name)
	}
	return shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		drawDomains(p, l.Domains, true)
		if names == nil {
			p.Line("no domains; add them to an environment's file, like domains: [shop.example.org]")
		}
	}}
}

// drawDomains puts the reasons below the table, because a certificate authority's messages are long.
func drawDomains(p *shell.Painter, domains []model.Domain, owners bool) {
	if len(domains) == 0 {
		return
	}
	columns := []shell.Column{
		{Head: "DOMAIN"}, {Head: "STATE"}, {Head: "TLS", Drop: 2}, {Head: "EXPIRES"},
		{Head: "ENVIRONMENT", Wide: !owners, Drop: 1}, {Head: "ISSUER", Wide: true},
	}
	var rows [][]shell.Cell
	for _, d := range domains {
		state, expires, issuer := shell.Plain(string(d.State)), "", ""
		switch d.State {
		case model.DomainReady:
			state = p.Good(string(d.State))
		case model.DomainWarning:
			state = p.Warn(string(d.State))
		case model.DomainFailing:
			state = p.Bad(string(d.State))
		}
		if c := d.Certificate; c != nil {
			expires, issuer = c.NotAfter.UTC().Format(time.DateOnly), c.Issuer
		}
		owner := d.Environment
		if d.Console {
			owner = "(the console)"
		}
		rows = append(rows, append([]shell.Cell{shell.Plain(d.Name), state}, shell.Cells(string(d.TLS), expires, owner, issuer)...))
	}
	p.Table(columns, rows)
	for _, d := range domains {
		if d.Detail != "" {
			p.Prose("%s: %s", d.Name, d.Detail)
		}
	}
}

func (a *app) domainListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List domains, with their certificates and what fails", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Domains)
			if err != nil {
				return err
			}
			return a.Print(domainsResult(l))
		},
	}
}

func domainName(given string) (string, error) {
	name := strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(given, "domain/"), "."))
	if err := model.CheckDomain(name); err != nil {
		return "", shell.Usagef("see: forgeyard domain list", "%s", err.Error())
	}
	return name, nil
}

// readPEM reads one byte more than a daemon accepts, so that the daemon refuses a file that is too large.
func readPEM(path string) (string, error) {
	f, err := os.Open(userinput.Path(path))
	if err != nil {
		return "", shell.Usagef("nothing was changed", "%s", err.Error())
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, 64<<10+1))
	if err != nil {
		return "", shell.Usagef("nothing was changed", "%s", err.Error())
	}
	return string(userinput.Text(text)), nil
}

func (a *app) domainSetCommand() *cobra.Command {
	var chain, key string
	var absent uint
	c := &cobra.Command{
		Use: "set NAME --cert FILE --key FILE", Short: "Store a certificate for the domains with tls: own", Args: shell.Args(1, 1, "NAME"),
		Long:    "NAME is a domain, or a wildcard that then serves every domain below it. The command waits until the hosts serve the certificate.",
		Example: "  forgeyard domain set '*.example.org' --cert fullchain.pem --key privkey.pem",
		RunE: func(c *cobra.Command, given []string) error {
			name, err := domainName(given[0])
			if err == nil && chain == "" {
				err = shell.Usagef("add --cert FILE --key FILE", "a certificate is needed")
			}
			var in model.CertificateRequest
			if err == nil {
				in.Chain, err = readPEM(chain)
			}
			in.Key = in.Chain
			if err == nil && cmp.Or(key, chain) != chain {
				in.Key, err = readPEM(key)
			}
			if err != nil {
				return err
			}
			l, err := shell.Call2(c.Context(), a.App, (*client.Client).SetCertificate, name, in)
			if err == nil {
				err = a.awaitCertificate(c.Context(), l.Domains, absent)
			}
			if err != nil {
				return err
			}
			result := domainsResult(l)
			result.Draw = func(p *shell.Painter) {
				p.Line("the certificate of %s is stored", name)
				drawDomains(p, l.Domains, true)
			}
			return a.Print(result)
		},
	}
	c.Flags().StringVar(&chain, "cert", "", "PEM `file` with the certificate and its intermediates")
	c.Flags().StringVar(&key, "key", "", "PEM `file` with its key (default: that of --cert)")
	return AbsentFlag(c, &absent)
}

func (a *app) domainRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove a stored certificate that no domain needs", Args: shell.Args(1, 1, "NAME"),
		RunE: func(c *cobra.Command, given []string) error {
			name, err := domainName(given[0])
			if err != nil {
				return err
			}
			l, err := shell.Call1(c.Context(), a.App, (*client.Client).RemoveCertificate, name)
			if err != nil {
				return err
			}
			return a.Print(shell.Result{
				Doc: l, Names: []string{"domain/" + name}, Draw: func(p *shell.Painter) { p.Line("the certificate of %s is removed", name) },
			})
		},
	}
}

func (a *app) domainAuthorityCommand() *cobra.Command {
	return &cobra.Command{
		Use: "authority", Short: "Print the certificate that signs the names below localhost", Args: shell.NoArguments,
		Example: "  forgeyard domain authority > localhost.crt",
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).Domains)
			if err != nil {
				return err
			} else if l.LocalAuthority == "" {
				return shell.Usagef("add one to an environment, like domains: [shop.localhost]",
					"the fleet has not yet issued a certificate for a .localhost domain")
			}
			_, err = fmt.Fprint(a.IO.Out, l.LocalAuthority)
			return err
		},
	}
}
