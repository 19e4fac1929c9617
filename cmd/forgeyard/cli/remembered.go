// This file lets init and the fleet commands use the folder that init --server has remembered.

package cli

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// rememberFleet only warns of a failure, because the fleet works without it.
func (a *app) rememberFleet(dir string) {
	before := a.RememberedFleet()
	switch file, err := a.RememberFleet(dir); {
	case err != nil:
		a.Note("warning: the fleet is not remembered, so each shell needs \". %s/env\": %v", render.Path(dir), err)
	case before != "" && before != dir:
		a.Note("commands now call this fleet instead of that of %s; to change that, edit %s", before, file)
	case before == "" && os.Geteuid() == 0 && a.IO.Getenv("SUDO_USER") != "":
		a.Note("the fleet is remembered for root, so run the next commands as root too")
	}
}

// serverFolder returns the folder of an earlier init --server of this name if the working directory has none, and otherwise dir.
func (a *app) serverFolder(dir, name string) string {
	remembered := a.folderOrRemembered(dir)
	if remembered == dir {
		return dir
	}
	if _, err := os.Stat(setup.Fleet{Dir: remembered}.HostDir(name)); err != nil {
		return dir
	}
	return remembered
}

// folderOrRemembered returns the remembered fleet's folder, unless there is none or dir is a fleet's folder.
func (a *app) folderOrRemembered(dir string) string {
	if _, err := os.Stat(filepath.Join(dir, "hosts")); err == nil || a.RememberedFleet() == "" {
		return dir
	}
	return a.RememberedFleet()
}

// withRememberedFolder makes the remembered folder the fallback of the flag --dir of forgeyard fleet.
// That folder's fleet includes this machine, so sudo gets a chance to ask for its password.
func (a *app) withRememberedFolder(fleet *cobra.Command) *cobra.Command {
	dir := fleet.PersistentFlags().Lookup("dir")
	dir.Usage += "; if there is none here, that of init --server"
	folder := func() string {
		path, _ := filepath.Abs(userinput.Path(dir.Value.String())) // The command itself reports a failure.
		return path
	}
	for _, c := range fleet.Commands() {
		if c.Name() == "restore" { // It creates its folder.
			continue
		}
		c.PreRunE = func(c *cobra.Command, _ []string) error {
			if !dir.Changed {
				if err := dir.Value.Set(a.folderOrRemembered(dir.DefValue)); err != nil {
					return err
				}
			}
			if a.IO.InTTY && folder() == a.RememberedFleet() {
				_ = a.ensureSudo(c.Context()) // Without sudo, the installer reaches this machine over ssh.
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
