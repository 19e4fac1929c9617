// This file implements `forgeyard pki status`, which shows the certificates that the fleet trusts, and
// `forgeyard pki rotate`, which replaces its certificate authority.

package cli

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func (a *app) pkiStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the certificates of members, agents and hosts", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			doc, err := shell.Call(c.Context(), a.App, (*client.Client).Certificates)
			if err != nil {
				return err
			}
			return a.Print(certificatesResult(doc, a.Format == shell.FormatWide))
		},
	}
}

func shortAuthority(id fsm.CertificateID) string {
	if id.IsZero() {
		return "unknown"
	}
	return id.String()[:8]
}

func certificatesResult(doc model.Certificates, wide bool) shell.Result {
	r := shell.Result{Doc: doc}
	var nodes, agents [][]shell.Cell
	listed := map[fsm.CertificateID]bool{} // an agent may be connected to several daemons
	row := func(kind, name string, expires fsm.UnixMilli, issuer, serial fsm.CertificateID, trusts string) []shell.Cell {
		r.Names = append(r.Names, kind+"/"+name)
		out := shell.Cells(name, kind, time.UnixMilli(int64(expires)).UTC().Format(time.DateOnly), shortAuthority(issuer), trusts)
		if wide {
			out = append(out, shell.Plain(serial.String()))
		}
		return out
	}
	for _, n := range doc.Nodes {
		if n.Error != "" {
			continue
		}
		var trusts []string
		for _, id := range n.Trusts {
			trusts = append(trusts, shortAuthority(id))
		}
		nodes = append(nodes, row("node", n.Name, n.Expires, n.Issuer, n.Serial, strings.Join(trusts, ",")))
		for _, agent := range n.Agents {
			if !listed[agent.Serial] {
				listed[agent.Serial] = true
				agents = append(agents, row(agent.Holder(), agent.Name, agent.Expires, agent.Issuer, agent.Serial, "-"))
			}
		}
	}
	r.Draw = func(p *shell.Painter) {
		columns := []shell.Column{{Head: "NAME"}, {Head: "KIND"}, {Head: "EXPIRES"}, {Head: "AUTHORITY"}, {Head: "TRUSTS"}}
		if wide {
			columns = append(columns, shell.Column{Head: "SERIAL"})
		}
		p.Table(columns, append(nodes, agents...))
		for _, n := range doc.Nodes {
			if n.Error != "" {
				p.Prose("%s is unknown: %s", n.Name, n.Error)
			}
		}
		if len(doc.Revoked) > 0 {
			p.Line("revoked certificates and retired authorities: %d", len(doc.Revoked))
		}
		if !doc.Rotation.To.IsZero() {
			p.Line("the rotation from authority %s to %s is not finished", shortAuthority(doc.Rotation.From), shortAuthority(doc.Rotation.To))
		}
	}
	return r
}

func (a *app) pkiRotateCommand() *cobra.Command {
	var dir string
	var dry, force, yes bool
	c := shell.Group(&cobra.Command{
		Use: "rotate", Short: "Replace the cluster's authority without a restart",
		Long: "Replace the cluster's authority in three steps, each of which can be repeated:\n\n" +
			"  start    create the new authority; then copy ca.crt to every node, agent, host and admin\n" +
			"  switch   sign with the new authority; then renew every certificate\n" +
			"  finish   make the fleet refuse the old authority\n\n" +
			"switch and finish need the administration socket or an admin certificate.",
	})
	c.PersistentFlags().StringVar(&dir, "dir", "pki", "directory of the authority")
	start := &cobra.Command{
		Use: "start", Short: "Create the new authority and add it to ca.crt", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			r, err := shell.UntilInterrupted(c.Context(), func() (*pki.Rotation, error) { return pki.StartRotation(dir, pki.Validity{}) })
			if err != nil {
				return err
			}
			return a.printRotation(model.Rotated{APIVersion: shell.APIVersion, Kind: "Rotation", Rotation: rotationOf(r)},
				"ca.crt now holds the old authority %s and the new one %s",
				dir, nextSteps{
					byHand:       "copy " + filepath.Join(dir, pki.CAFile) + " to every node, agent, host and admin, and then run:",
					fleetCommand: "forgeyard fleet apply", step: "switch",
					outside: "give the new ca.crt to CI jobs and other clients now, or they will not trust the renewed daemons",
				})
		},
	}
	sign := &cobra.Command{
		Use: "switch", Short: "Sign with the new authority, once every member trusts it", Args: shell.NoArguments, PreRun: a.StepUp,
		RunE: func(c *cobra.Command, _ []string) error { return a.switchAuthority(c.Context(), dir, dry) },
	}
	finish := &cobra.Command{
		Use: "finish", Short: "Refuse the old authority, once every certificate is renewed", Args: shell.NoArguments, PreRun: a.StepUp,
		RunE: func(c *cobra.Command, _ []string) error { return a.finishRotation(c.Context(), dir, dry, force, yes) },
	}
	for _, step := range []*cobra.Command{sign, finish} {
		step.Flags().BoolVar(&dry, "dry-run", false, "check the fleet and change nothing")
	}
	finish.Flags().BoolVar(&force, "force", false, "cut off the agents and hosts that are absent or still use the old authority")
	finish.Flags().BoolVar(&yes, "yes", false, "do not ask")
	c.AddCommand(start, sign, finish)
	return c
}

func rotationOf(r *pki.Rotation) fsm.Rotation {
	return fsm.Rotation{From: pki.AuthorityID(r.From), To: pki.AuthorityID(r.To)}
}

// loadRotation reads the CA rotation that is in progress, and checks that the command is calling the fleet to which it belongs.
func (a *app) loadRotation(ctx context.Context, dir string) (*pki.Rotation, error) {
	a.WorkOn(folderOfAuthority(dir))
	r, err := shell.UntilInterrupted(ctx, func() (*pki.Rotation, error) { return pki.LoadRotation(dir) })
	if err != nil {
		return nil, err
	}
	ca, err := pki.LoadAuthority(dir)
	if err != nil {
		return nil, err
	}
	return r, a.checkCluster(ctx, ca.Cluster())
}

// nextSteps holds the advice that is printed after a step of a CA rotation.
type nextSteps struct {
	byHand       string // what to do for a fleet that was set up by hand
	fleetCommand string // the command to run instead if `forgeyard init` created the fleet
	outside      string // the manual work that remains after fleetCommand
	step         string // the next step of the rotation, if there is one
}

func (a *app) drawNextSteps(p *shell.Painter, dir string, next nextSteps) {
	var commands []string
	if folder := folderOfAuthority(dir); folder == "" {
		p.Prose("next: %s", next.byHand)
	} else {
		a.WorkOn(folder)
		p.Prose("Outside the fleet's folder, %s.", next.outside)
		p.Line("next:")
		commands = []string{a.Advice(next.fleetCommand), a.LoadVariables(folder)}
	}
	if next.step != "" {
		commands = append(commands, "forgeyard pki rotate "+next.step+" --dir "+render.Path(dir))
	}
	for _, command := range commands {
		if command != "" {
			p.Line("  %s", command)
		}
	}
}

func (a *app) switchAuthority(ctx context.Context, dir string, dry bool) error {
	r, err := a.loadRotation(ctx, dir)
	if err != nil {
		return err
	}
	req := model.RotateRequest{Rotation: rotationOf(r)}
	doc, err := a.checkRotation(ctx, dir, req)
	if err != nil {
		return err
	}
	if !dry {
		if doc, err = shell.Call1(ctx, a.App, (*client.Client).Rotate, req); err != nil {
			return err
		}
		if err := r.Switch(); err != nil {
			return err
		}
	}
	return a.printRotation(doc, "authority %s no longer signs; every member trusts %s, which does",
		dir, nextSteps{
			byHand:       "renew every node, agent, host and admin certificate with forgeyard pki renew, and then run:",
			fleetCommand: "forgeyard fleet renew", step: "finish",
			outside: "renew the certificates that you have issued yourself, such as a colleague's, with forgeyard pki renew",
		})
}

func (a *app) finishRotation(ctx context.Context, dir string, dry, force, yes bool) error {
	r, err := a.loadRotation(ctx, dir)
	if err != nil {
		return err
	}
	if !r.Switched {
		return &shell.Refusal{
			Message: "the new certificate authority does not sign certificates yet", Hint: "first run: forgeyard pki rotate switch --dir " + render.Path(dir),
		}
	}
	req := model.RotateRequest{Rotation: rotationOf(r), Retire: fsm.UnixMilli(r.From.NotAfter.UnixMilli()), Force: force}
	doc, err := a.checkRotation(ctx, dir, req)
	if err != nil {
		return err
	}
	if !dry {
		danger := "every certificate of the old authority in " + dir + " stops working, also those of admins and of agents that are not connected"
		if err := a.Confirm(ctx, yes, danger, "Go on?"); err != nil {
			return err
		}
		if doc, err = shell.Call1(ctx, a.App, (*client.Client).Rotate, req); err != nil {
			return err
		}
		if err := r.Finish(); err != nil {
			return err
		}
	}
	return a.printRotation(doc, "authority %s is retired; only %s is accepted", dir, nextSteps{
		byHand:       "copy " + filepath.Join(dir, pki.CAFile) + " to every node, agent, host and admin once more, so that clients drop the old authority too",
		fleetCommand: "forgeyard fleet apply",
		outside:      "give ca.crt to CI jobs and other clients once more, so that they drop the old authority too",
	})
}

// printRotation prints the result of one step of a CA rotation. The `done` argument is the success
// message, with format verbs for the old CA and the new CA.
func (a *app) printRotation(doc model.Rotated, done, dir string, next nextSteps) error {
	return a.Print(shell.Result{Doc: doc, Names: []string{"authority/" + doc.Rotation.To.String()}, Draw: func(p *shell.Painter) {
		if doc.DryRun {
			p.Line("dry run: the fleet is ready for this step")
			return
		}
		p.Line(done, shortAuthority(doc.Rotation.From), shortAuthority(doc.Rotation.To))
		a.drawNextSteps(p, dir, next)
	}})
}
