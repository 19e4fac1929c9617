// This file tests retiring a certificate authority when the list of revoked certificates is full.

package admin

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestRetiringACAPrunesAFullRevocationListOnlyIfForced(t *testing.T) {
	full := slices.Repeat([]fsm.Revocation{{Expires: 50}}, fsm.MaxRevoked)
	for name, c := range map[string]struct {
		list      []fsm.Revocation
		req       model.RotateRequest
		now, want fsm.UnixMilli
		err       error
	}{
		"room":              {full[1:], model.RotateRequest{Retire: 90, Force: true}, 10, 10, nil},
		"expired entries":   {full, model.RotateRequest{Retire: 90, Force: true}, 60, 60, nil},
		"the switch":        {full, model.RotateRequest{}, 10, 10, nil},
		"not forced":        {full, model.RotateRequest{Retire: 90}, 10, 0, ErrRotation},
		"forced":            {full, model.RotateRequest{Retire: 90, Force: true}, 10, 91, nil},
		"revoked by serial": {full, model.RotateRequest{Retire: 40, Force: true}, 10, 51, nil},
	} {
		got, err := pruneRevokedBefore(c.list, c.req, c.now)
		require.ErrorIs(t, err, c.err, name)
		require.Equal(t, c.want, got, name)
	}
}
