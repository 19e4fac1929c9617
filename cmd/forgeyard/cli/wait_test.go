// This file tests which commands wait for the result of a change.

package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestChangeWaitsOnlyInATerminal(t *testing.T) {
	r := service.Rollout{ID: "R1", Environment: "shop/live", Action: service.Deploy, State: service.Waiting}
	ended := r
	ended.State, ended.Reason = service.Reverted, "it does not start"
	daemon := fleet{"POST /v1/environments/shop/live/deploy": r, "GET /v1/rollouts/R1": ended}.serve(t)
	for name, c := range map[string]struct {
		screen func(*screen)
		flags  string
		code   int
	}{
		"a terminal":    {at(80), "", ExitFailed},
		"detached":      {at(80), "--detach", ExitOK},
		"--wait=false":  {at(80), "--wait=false", ExitOK},
		"JSON":          {at(80), "-o json", ExitOK},
		"no input":      {at(80), "--no-input", ExitOK},
		"a pipe":        {func(s *screen) { s.InTTY = true }, "", ExitOK},
		"a script":      {nil, "", ExitOK},
		"--wait":        {nil, "--wait", ExitFailed},
		"CI's terminal": {func(s *screen) { at(80)(s); s.Environ = append(s.Environ, "CI=true") }, "", ExitOK},
	} {
		s := invoke(t, []string{daemon}, c.screen, strings.Fields("env deploy shop/live 2 "+c.flags)...)
		require.Equal(t, c.code, s.code, "%s: %s", name, &s.err)
	}
}

func TestEveryChangeThatCanWaitCanDetach(t *testing.T) {
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		wait := c.Flags().Lookup("wait")
		if wait != nil && wait.Value.Type() == "bool" && c.Name() != "show" {
			require.NotNil(t, c.Flags().Lookup("detach"), c.CommandPath())
		}
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(New(stubs()))
}
