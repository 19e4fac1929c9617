// This file defines forgeyard fleet upgrade.

package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func (f *fleetApp) upgradeCommand() *cobra.Command {
	var restartKeepers, yes bool
	c := &cobra.Command{
		Use: "upgrade BINARY [MACHINE…]", Short: "Replace the binary of every daemon, agent and host, one at a time",
		Args: shell.Args(1, -1, "BINARY [MACHINE…]"),
		Long: "Replace the binary on the daemons, the leader last, then on the agents and the hosts of services. No job or service is restarted. " +
			"A machine on which it does not become ready goes back to its previous binary, and the upgrade stops. To go back, upgrade to the old binary. " +
			"Certificates that are past half of their life are renewed first. " +
			"Below feature version 13 the daemons restart together and cannot go back, so the command asks first.",
		Example: "  forgeyard fleet upgrade forgeyard-1.4.0-linux-amd64/forgeyard",
		RunE: func(c *cobra.Command, given []string) error {
			image, err := shell.UntilInterrupted(c.Context(), func() ([]byte, error) { return readImage(userinput.Path(given[0])) })
			if err != nil {
				return err
			}
			in, hosts, err := f.open(given[1:])
			if err != nil {
				return err
			}
			upgrade := f.changing(in)
			upgrade.RestartKeepers = restartKeepers
			upgrade.Confirm = func(warning string) error { return f.confirm(c.Context(), yes, warning, "Upgrade?") }
			if err := upgrade.Upgrade(c.Context(), hosts, image); err != nil {
				return err
			}
			f.noteOtherCommand(image)
			return f.done(hosts, fmt.Sprintf("image %.12s runs on %s. When you no longer need to be able to downgrade: %s",
				setup.Digest(image), strings.Join(hosts, ", "), f.onThisFleet("forgeyard cluster activate")))
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before an upgrade that cannot be undone")
	c.Flags().BoolVar(&restartKeepers, "restart-keepers", false,
		"restart the keepers that cannot replace themselves or whose flags have changed; each host's services are interrupted")
	return c
}

// noteOtherCommand tells the operator if the forgeyard binary on their own machine differs from the fleet's new one. An
// upgrade does not change that machine unless it belongs to the fleet.
func (f *fleetApp) noteOtherCommand(image []byte) {
	path, err := exec.LookPath("forgeyard")
	if err != nil {
		return
	}
	if command, err := os.ReadFile(path); err == nil && !bytes.Equal(command, image) {
		f.Note("note: the Forgeyard binary in your PATH, %s, differs from the fleet's binary; replace it unless it is the same Forgeyard version", path)
	}
}

const maxImage = 512 << 20

func readImage(path string) ([]byte, error) {
	const hint = "unpack the Linux archive, and name the binary in it"
	info, err := os.Stat(path)
	if err != nil {
		return nil, shell.Usagef(hint, "%s", err.Error())
	}
	if info.Size() > maxImage {
		return nil, shell.Usagef(hint, "%s is not a binary: it has more than %d MiB", path, maxImage>>20)
	}
	if !info.Mode().IsRegular() || info.Size() == 0 || strings.HasSuffix(path, "gz") {
		return nil, shell.Usagef(hint, "%s is not a binary", path)
	}
	return os.ReadFile(path)
}
