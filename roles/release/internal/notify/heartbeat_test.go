// This file tests when a heartbeat counts as delivered, and when it is withheld.

package notify

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
)

func TestHeartbeatFailsIfTheMonitorDoesNotKnowItsURL(t *testing.T) {
	for body, known := range map[string]bool{
		"": true, "OK": true, "OK (rate limited)": true, `{"ok":true}`: true, "OK (not found)": false, `{"ok":false,"msg":"no such monitor"}`: false,
	} {
		monitor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }))
		t.Cleanup(monitor.Close)
		sender, err := publish.NewSender(monitor.URL, "", monitor.Client().Transport)
		require.NoError(t, err)
		require.Equal(t, known, callMonitor(t.Context(), sender) == nil, body)
	}
}

func TestMonitoringHeartbeatStopsOnlyAfterAnHourOfFullMaintenance(t *testing.T) {
	v := fsm.View{Maintenance: fsm.FullMaintenance, MaintenanceNote: fsm.MaintenanceNote{Since: fsm.UnixMilli(start.UnixMilli())}}
	require.False(t, silencedTooLong(v, start.Add(59*time.Minute)))
	require.True(t, silencedTooLong(v, start.Add(61*time.Minute)))
	v.Maintenance = fsm.ReadOnly
	require.False(t, silencedTooLong(v, start.Add(week)), "notifications go on")
}
