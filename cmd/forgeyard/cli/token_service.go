// This file implements forgeyard token create|list|revoke: service tokens.

package cli

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) tokenCreateCommand() *cobra.Command {
	var f issueFlags
	var ship, projects, previews []string
	c := &cobra.Command{
		Use: "create NAME", Short: "Create a service token, for a colleague, CI or Prometheus", Args: shell.Args(1, 1, "NAME"), PreRun: a.StepUp,
		Long: "Create a token that lasts up to a year and can be revoked. It needs an admin certificate or the administration socket.\n" +
			"The token is printed once. To replace one, create another of the same name, and then revoke the old one by its id.",
		Example: "  forgeyard token create prometheus --permission cluster.read --ttl 365d\n" +
			"  forgeyard token create colleague --developer shop --ttl 365d\n" +
			"  forgeyard token create shop-ci --ship shop/production\n" +
			"  forgeyard token create shop-ci --out ci.token \\\n      --permission env.read:shop,env.deploy:shop/staging",
		RunE: func(c *cobra.Command, args []string) error {
			f.subject = args[0]
			for _, environment := range ship {
				needed, err := servicecmd.ShipPermissions(c.Context(), a.App, environment)
				if err != nil {
					return err
				}
				f.grant(needed)
			}
			for _, project := range previews {
				f.grant([]string{string(access.EnvPreview) + ":" + project})
			}
			for _, project := range projects {
				needed, err := developerPermissions(project)
				if err != nil {
					return err
				}
				f.grant(needed)
				f.grant(a.buildPermissions(c.Context(), project))
			}
			if err := a.createToken(c.Context(), f); err != nil || projects == nil {
				return err
			}
			a.warnOfUnknownProjects(c.Context(), projects)
			text, command := a.colleagueAdvice(c.Context(), f.out)
			a.Note("%s", text)
			a.Note("  %s", command)
			return nil
		},
	}
	c.Flags().StringSliceVar(&f.permissions, "permission", nil, "what it may do; add :NAME or :PREFIX* to limit it: "+access.PermissionNames())
	c.Flags().StringSliceVar(&ship, "ship", nil, "give it exactly the permissions that forgeyard ship needs for this `environment`")
	c.Flags().StringSliceVar(&projects, "developer", nil,
		"give it what daily work on this `project` needs: shipping, logs, variables, secrets, commands, maintenance and rollbacks")
	c.Flags().StringSliceVar(&previews, "preview", nil, "let it ship, read and delete the previews of this `project`")
	c.Flags().DurationVar(&f.ttl, "ttl", 90*24*time.Hour, "how long it is valid, up to 366d")
	c.Flags().StringVar(&f.out, "out", "", "`file` to write it to (0600) instead of printing it")
	return c
}

// grant adds the permissions that the token does not have yet.
func (f *issueFlags) grant(permissions []string) {
	f.permissions = append(f.permissions, slices.DeleteFunc(permissions, func(p string) bool { return slices.Contains(f.permissions, p) })...)
}

func (a *app) createToken(ctx context.Context, f issueFlags) error {
	in := model.ServiceTokenRequest{Name: f.subject, TTLSeconds: int64(f.ttl / time.Second)}
	for _, p := range f.permissions {
		in.Permissions = append(in.Permissions, access.Permission(strings.TrimSpace(p)))
	}
	// Only the daemon can validate the permissions that an embedder's modules have added.
	custom := slices.DeleteFunc(slices.Clone(in.Permissions), func(p access.Permission) bool { return !p.Custom() })
	if fault := (*access.Fault)(nil); errors.As(credentials.Check(in, custom), &fault) {
		return shell.Usagef("see: forgeyard token create --help", "%s", fault.Message)
	}
	if _, err := os.Lstat(f.out); err == nil {
		return &shell.Refusal{Message: f.out + " exists and is not replaced", Hint: "choose another file with --out"}
	}
	doc, err := shell.Call1(ctx, a.App, (*client.Client).CreateServiceToken, in)
	if err != nil {
		return err
	}
	if f.out != "" {
		if err := writePrivate(f.out, doc.Token+"\n"); err != nil {
			_, kept := shell.Call1(ctx, a.App, (*client.Client).RevokeServiceToken, doc.ID) // The token could not be saved, so revoke it.
			return errors.Join(err, kept)
		}
		doc.Token = ""
	}
	return a.Print(shell.Result{Doc: doc, Names: []string{"token/" + doc.ID}, Draw: func(p *shell.Painter) {
		a.Note("token %s for %s, valid until %s", doc.ID, doc.Name, shell.Stamp(doc.ExpiresAt))
		if f.out != "" {
			p.Line("written to %s; use it with --token-file %s", f.out, f.out)
			return
		}
		p.Line("%s", doc.Token)
	}})
}

func permissionList(permissions []access.Permission) string {
	names := make([]string, len(permissions))
	for i, p := range permissions {
		names[i] = string(p)
	}
	return strings.Join(names, ", ")
}

// shortTokenID is the length of the abbreviated token ids in tables. `token revoke` accepts such an id.
const shortTokenID = 12

func (a *app) tokenListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List service tokens", Args: shell.NoArguments, Example: "  forgeyard token list",
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := shell.Call(c.Context(), a.App, (*client.Client).ServiceTokens)
			if err != nil {
				return err
			}
			var names []string
			for _, t := range l.Tokens {
				names = append(names, "token/"+t.ID)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) { drawTokens(p, l.Tokens) }})
		},
	}
}

func drawTokens(p *shell.Painter, tokens []model.ServiceToken) {
	if len(tokens) == 0 {
		p.Line("no service tokens; make one with: forgeyard token create")
		return
	}
	var rows [][]shell.Cell
	for _, t := range tokens {
		expires := shell.Plain(shell.Stamp(t.ExpiresAt))
		if t.Expired {
			expires = p.Bad("expired")
		}
		row := append(shell.Cells(t.ID[:min(len(t.ID), shortTokenID)], t.Name), expires)
		rows = append(rows, append(row, shell.Cells(t.CreatedBy, shell.Stamp(t.CreatedAt), permissionList(t.Permissions))...))
	}
	p.TableKeeping([]string{"PERMISSIONS"}, []shell.Column{
		{Head: "ID"}, {Head: "NAME"}, {Head: "EXPIRES"}, {Head: "BY", Drop: 2}, {Head: "CREATED", Wide: true}, {Head: "PERMISSIONS", Drop: 1},
	}, rows)
}

func (a *app) tokenRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "revoke NAME|ID", Short: "Revoke a service token", Args: shell.Args(1, 1, "NAME|ID"),
		Long:    "Revoke a service token and its console sessions. Every daemon in contact with the quorum refuses it within five seconds.",
		Example: "  forgeyard token revoke prometheus\n  forgeyard token revoke 3f9a1c0e77b2",
		RunE: func(c *cobra.Command, args []string) error {
			doc, err := shell.Call1(c.Context(), a.App, (*client.Client).RevokeServiceToken, strings.TrimPrefix(args[0], "token/"))
			if err != nil {
				return err
			}
			return a.Print(shell.Result{
				Doc: doc, Names: []string{"token/" + doc.ID}, Draw: func(p *shell.Painter) { p.Line("revoked token %s of %s", doc.ID, doc.Name) },
			})
		},
	}
}
