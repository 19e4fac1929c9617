// This file defines the flag with which a deployment may drop a volume.

package servicecmd

import (
	"errors"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
)

// dropVolumeFlag adds --drop-volume. Without that flag the list stays nil.
func dropVolumeFlag(c *cobra.Command, names **[]string) {
	var all []string
	const usage = "deploy although this version lacks the volume of this `name`, whose files stay on the hosts; repeat it for more"
	c.Flags().Func("drop-volume", usage, func(value string) error {
		given := strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
		if len(given) == 0 {
			return errors.New("name a volume, or leave the flag out")
		}
		all = append(all, given...)
		*names = &all
		return nil
	})
}
