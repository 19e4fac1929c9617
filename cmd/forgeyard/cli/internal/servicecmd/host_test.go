// This file tests the table of hosts.

package servicecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostListStaysNarrowWithManyEnvironments(t *testing.T) {
	busy, quiet := model.Host{Name: "web1", Present: true}, model.Host{Name: "web2", Present: true, Environments: []string{"db/production", "shop/production"}}
	for i := range 200 {
		busy.Environments = append(busy.Environments, fmt.Sprintf("site%d/production", i))
	}
	for _, wide := range []bool{false, true} {
		p := &shell.Painter{Wide: wide}
		hostsResult(nil, busy, quiet).Draw(p)
		require.Regexp(t, `web1 +present .*200 environments.*\nweb2 +present .*db/production,shop/production`, p.String())
		require.Equal(t, wide, strings.Contains(p.String(), "  site199/production\n"))
		for line := range strings.Lines(p.String()) {
			require.LessOrEqual(t, len(line), 100)
		}
	}
}
