// An exchange that hangs is reported.

package gateway

import (
	"testing"

	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/treetest"
)

func TestHangingExchangeIsStalled(t *testing.T) {
	g := New(Config{Bus: events.NewBus()})
	g.mu.Lock()
	treetest.RequireStall(t, g.Run, "", g.mu.Unlock)
}
