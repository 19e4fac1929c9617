// This file implements forgeyard secret keys.

package secretcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

func (a *app) keysCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "keys", Short: "Show the keys that a daemon has, and those that secrets need", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return a.printKeys(shell.Call(c.Context(), a.App, (*client.Client).SecretKeys))
		},
	}
	var yes bool
	forget := &cobra.Command{
		Use: "forget KEY", Short: "Give up a lost key, and delete the secrets that need it", Args: shell.Args(1, 1, "KEY"), PreRun: a.StepUp,
		Long: "Give up a key that no backup has. The secrets that need it are deleted and listed, " +
			"and daemons store secrets again. Running services keep their values.",
		RunE: func(c *cobra.Command, given []string) error {
			if err := a.Confirm(c.Context(), yes, "this deletes every secret that is encrypted under "+given[0], "Delete them?"); err != nil {
				return err
			}
			return a.printKeys(shell.Call1(c.Context(), a.App, (*client.Client).ForgetSecretKey, given[0]))
		},
	}
	forget.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	c.AddCommand(forget, &cobra.Command{
		Use: "encrypt KEY", Short: "Encrypt every secret again under the daemons' first key", Args: shell.Args(1, 1, "KEY"),
		Long: "Encrypt every secret again. This is the last step of a rotation, which forgeyard fleet renew --secrets does for you. It can be repeated.",
		RunE: func(c *cobra.Command, given []string) error {
			return a.printKeys(shell.Call1(c.Context(), a.App, (*client.Client).EncryptSecrets, given[0]))
		},
	})
	return c
}

func (a *app) printKeys(doc model.Keys, err error) error {
	if err != nil {
		return err
	}
	var names []string
	for _, k := range doc.Keys {
		names = append(names, "key/"+k.ID)
	}
	return a.Print(shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, k := range doc.Keys {
			state := shell.Plain("decrypts")
			if k.Encrypts {
				state = p.Good("encrypts")
			} else if !k.Held {
				state = p.Bad("missing")
			}
			rows = append(rows, []shell.Cell{shell.Plain(k.ID), state, shell.Plain(fmt.Sprint(k.Versions))})
		}
		if rows == nil {
			p.Line("this daemon has no key for secrets; see: forgeyard explain FY-SECRET-002")
		} else {
			p.Table([]shell.Column{{Head: "KEY"}, {Head: "STATE"}, {Head: "VERSIONS"}}, rows)
		}
		if doc.Problem != "" {
			p.Prose("%s: %s", p.Bad("problem"), doc.Problem)
		}
		for _, name := range doc.Removed {
			p.Line("deleted; set it again: %s", name)
		}
	}})
}
