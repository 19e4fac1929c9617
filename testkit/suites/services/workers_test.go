//go:build e2e

// This file runs the commands of docs/reference/workers.md, word for word.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func TestWorkersAndTasksGuideWorksAsWritten(t *testing.T) {
	t.Parallel()
	m := newTeam(t, fleet.Options{Hosts: 2}, "")
	for _, h := range m.Hosts() {
		m.run("host", "label", h.Name, "env=dev")
	}
	files, lines := guide(t, "reference/workers.md")
	for name, text := range files {
		m.write(name, text)
	}
	var shown string
	for _, line := range lines {
		shown += m.sh(line)
	}
	for _, want := range []string{
		"mailer 2/2", "1.0.0 mailer.2 waiting for mail", "succeeded  office/dev  report", "report of version 1.0.0, written on host-",
	} {
		require.Contains(t, shown, want)
	}
	require.Contains(t, m.run("env", "status", "office/dev"), "mailer 4/4")
}
