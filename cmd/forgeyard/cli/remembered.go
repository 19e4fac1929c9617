// This file chooses the fleet folder for init and the fleet commands, and remembers the folder of init --server as the default.

package cli

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// rememberFleet saves the folder as the user's default fleet. A failure is only a warning, because the fleet works without that.
func (a *app) rememberFleet(dir string) {
	before := a.RememberedFleet()
	switch file, err := a.RememberFleet(dir); {
	case err != nil:
		a.Note("warning: the fleet could not be saved as the default for later commands, so in each shell run \". %s/env\": %v", render.Path(dir), err)
	case before != "" && before != dir:
		a.Note("your commands now connect to this fleet instead of the fleet of %s; to change that, edit %s", before, file)
	case before == "" && os.Geteuid() == 0 && a.IO.Getenv("SUDO_USER") != "":
		a.Note("the connection to the fleet was saved for the user root, so run the next commands as root too")
	}
}

// serverFolder returns the folder of an earlier init --server on this machine, or else the default folder.
func (a *app) serverFolder(name string) string {
	for _, dir := range []string{shell.DefaultFolder, a.RememberedFleet()} {
		if _, err := os.Stat(setup.Fleet{Dir: dir}.HostDir(name)); err == nil && dir != "" {
			return dir
		}
	}
	return shell.DefaultFolder
}

// withChosenFolder makes each `forgeyard fleet` subcommand choose the fleet folder before it runs. If it chooses the folder that
// `init --server` recorded, this machine is part of the fleet. In that case sudo is first allowed to prompt for a password.
func (a *app) withChosenFolder(fleet *cobra.Command) *cobra.Command {
	dir := fleet.PersistentFlags().Lookup("dir")
	dir.Usage += "; without this flag, the folder of the shell's variables or of init --server is found too"
	folder := func() string {
		path, _ := filepath.Abs(userinput.Path(dir.Value.String())) // The error is ignored here, because the command itself reports it.
		return path
	}
	for _, c := range fleet.Commands() {
		if c.Name() == copyStoreName { // It has no folder.
			continue
		}
		if c.Name() == "restore" { // `fleet restore` needs no existing folder: it creates one, and the recovery file identifies the fleet.
			c.PreRun = func(*cobra.Command, []string) { a.WorkOn(dir.Value.String()) }
			continue
		}
		c.PreRunE = func(c *cobra.Command, _ []string) error {
			if err := a.chooseFolder(dir); err != nil {
				return err
			}
			if a.IO.InTTY && folder() == a.RememberedFleet() {
				_ = a.ensureSudo(c.Context()) // The error is ignored, because without sudo the installer reaches this machine over ssh.
			}
			return nil
		}
		if c.Name() == "remove" {
			c.PostRunE = func(c *cobra.Command, _ []string) error {
				if all, _ := c.Flags().GetBool("all"); !all {
					return nil
				}
				return a.ForgetFleet(folder())
			}
		}
	}
	return fleet
}

// chooseFolder selects the fleet's folder, and stores its path in the flag --dir.
func (a *app) chooseFolder(flag *pflag.Flag) error {
	var given string
	if flag.Changed {
		if given = flag.Value.String(); userinput.Path(given) == "" { // An unset variable in a script must not select another fleet.
			return shell.Usagef("name the folder that forgeyard init wrote", "--dir is empty")
		}
	}
	dir, err := a.ChooseFolder(given)
	if err != nil {
		return err
	}
	a.WorkOn(dir)
	return flag.Value.Set(dir)
}
