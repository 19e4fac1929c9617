// This file implements forgeyard fleet move.

package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func (f *fleetApp) moveCommand() *cobra.Command {
	const example = "forgeyard fleet move 10.0.0.11=10.0.0.14"
	return f.overwriteFlag(&cobra.Command{
		Use: "move OLD=NEW…", Short: "Give a machine another address, and keep its data", Args: shell.Args(1, -1, "OLD=NEW…"),
		Long: "Tell the fleet that a machine answers at a new address, and apply the folder. " +
			"The machine keeps its name in the fleet, its labels and its data. " +
			"The services of a host restart if its private address changes.",
		Example: "  " + example,
		RunE: func(c *cobra.Command, pairs []string) error {
			addresses, err := parseReplacements(pairs)
			if err != nil {
				return shell.Usagef("for example "+example, "%s", err.Error())
			}
			moved := slices.Sorted(maps.Values(addresses))
			if slices.Contains(moved, "") {
				return shell.Usagef("for example "+example, "the new address is missing")
			}
			in, _, err := f.open(nil)
			if err != nil {
				return err
			}
			for old := range addresses {
				for _, file := range setup.FilesThatName(in.Folder, old) {
					f.Note("warning: the file %s still mentions %s; if that refers to the moved machine, correct the file, and repeat the command", file, old)
				}
			}
			if err := f.changing(in).Move(c.Context(), addresses); err != nil {
				return err
			}
			return f.done(moved, fmt.Sprintf("moved to %s; update your DNS records and CI jobs, and run: . %s/env",
				strings.Join(moved, ", "), render.Path(f.dir)))
		},
	})
}
