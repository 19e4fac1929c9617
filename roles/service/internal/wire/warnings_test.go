// This file tests how warnings are found in reports with and without codes.

package wire

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWarningsAreFoundByTheirCodes(t *testing.T) {
	var r Report
	r.Warn(WarnDeactivate, "the command printed: "+Blocked)
	r.Warn(WarnFewUsers, "few ids")
	r.Warn(WarnForcedStop, "killed")
	text, _ := r.WarningOf(WarnBlocked, WarnFewUsers)
	require.Equal(t, "few ids", text)
	require.Equal(t, "the command printed: "+Blocked+"; few ids; killed", r.Warning)

	_, found := r.WarningOf(WarnBlocked)
	require.False(t, found)
}
