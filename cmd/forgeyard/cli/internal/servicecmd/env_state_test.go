// This file tests the state that `env status` shows in its first line.

package servicecmd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestStatusShowsStoppingWhileAnAbsentHostStillServes(t *testing.T) {
	for version, want := range map[string]string{"1.4": "stopping\n", "": "stopped\n"} {
		p, e := new(shell.Painter), model.Environment{Live: &model.Rollout{Action: model.Stop}, Hosts: []model.HostStatus{{Version: version}}}
		p.Line("%s", environmentStateCell(p, e))
		require.Equal(t, want, p.String())
	}
}
