//go:build e2e

// This file tests the home page of a fleet whose daemons have addresses of their own, one of which PostgreSQL shares.

package console

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestHomeShowsWhichMachineHasThePrimary(t *testing.T) {
	if !fleet.Privileged() {
		sample.Unavailable(t, "network namespaces need root")
	}
	s, b := start(t, fleet.Options{Namespaces: true}), newBrowser(t)
	b.open(s.Nodes()[0].Endpoint() + "/console/")
	for _, primary := range s.Nodes()[1:] {
		require.NoError(t, s.MovePostgres(t.Context(), primary))
		b.until(fmt.Sprintf(`[...document.querySelectorAll("#machines .tile")].every(
			card => card.innerText.includes("PostgreSQL's primary") == card.innerText.startsWith(%q))`, primary.Name))
		b.await("#machines .tile.warn", primary.Name)
		b.await("#machines .tile.warn", "must not fail now")
		b.await("#machines .tile.warn", "and has no standby")
	}
	require.NotContains(t, b.eval(`document.getElementById("machines").innerText`), "one machine")
	b.await("#verdict", "the fleet works")
	b.inspect("home-primary")

	t.Log("the open page says what does not work while PostgreSQL hangs")
	require.NoError(t, s.PausePostgres())
	b.await("#verdict", "daemon can write to PostgreSQL")
	b.await("#running", "This is unknown")
	b.picture("home-without-postgres")
	require.NoError(t, s.ResumePostgres())
	b.await("#verdict", "the fleet works")
}
