// This file tests which hosts a command waits for after it has changed an access rule.

package servicecmd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostThatIsShuttingDownCountsAsDisconnected(t *testing.T) {
	e := model.Environment{Hosts: []model.HostStatus{{Name: "a", Present: true}, {Name: "b", Present: true, Stopping: true}, {Name: "c"}}}
	connected, absent := splitByPresence(e, []string{"a", "b", "c"})
	require.Equal(t, []string{"a"}, connected)
	require.Equal(t, []string{"b", "c"}, absent)
}
