// This file tests how messages with commands are laid out.

package render

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdvisedCommandsGetALineOfTheirOwn(t *testing.T) {
	for text, want := range map[string]string{
		"  now: see: forgeyard env status shop/production; then repeat it":   "  now: see:\n         forgeyard env status shop/production\n       then repeat it",
		"next: forgeyard env maintenance on shop/production --reason 'a, b'": "next:\n        forgeyard env maintenance on shop/production --reason 'a, b'",
		"run forgeyard fleet upgrade, and then forgeyard cluster activate.":  "run\n  forgeyard fleet upgrade\nand then\n  forgeyard cluster activate",
		"repeat `forgeyard fleet apply` there":                               "repeat\n  forgeyard fleet apply\nthere",
		"run: sudo ufw allow in on podman1 to any port 5432 proto tcp":       "run:\n       sudo ufw allow in on podman1 to any port 5432 proto tcp",
		"error: forgeyard ship takes ENV, 2 given":                           "error: forgeyard ship takes ENV, 2 given",
		"it is the folder that forgeyard init wrote":                         "it is the folder that forgeyard init\nwrote",
	} {
		require.Equal(t, want, Prose(text, 40))
		require.Equal(t, text, Prose(text, 0), "a script reads the whole message from one line")
	}
}
