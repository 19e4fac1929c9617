// This file tests the base URL of the links in notifications.

package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
)

func TestConsoleLinksUseThisDaemonsAddressIfNoPublicURLIsSet(t *testing.T) {
	var cfg config.Config
	cfg.Cluster.Advertise = "one.example.org:7443"
	require.Empty(t, consoleURL(cfg), "a browser could not verify this daemon")
	cfg.API.Cert = config.SecretRef{Source: config.FromFile, Name: "api.crt"}
	for listen, want := range map[string]string{"0.0.0.0:7480": "https://one.example.org:7480", "[fd00::1]:443": "https://[fd00::1]:443"} {
		cfg.HTTP.Listen = listen
		require.Equal(t, want, consoleURL(cfg))
	}
	cfg.API.PublicURL = "https://ci.example.org"
	require.Equal(t, cfg.API.PublicURL, consoleURL(cfg))
}
