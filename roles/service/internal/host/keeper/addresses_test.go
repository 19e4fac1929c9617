// This file tests which private IP addresses a keeper uses after it starts, and after it replaces its own binary in an upgrade.

package keeper

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

func TestKeeperRestartResetsAChangedPrivateAddress(t *testing.T) {
	var log strings.Builder
	cfg := Config{Dir: t.TempDir(), Private: "10.0.0.1", Logger: slog.New(slog.NewTextHandler(&log, nil))}
	restart := func() *addresses { return newAddresses(&host{Config: cfg, ports: &ports.Host{}}) }
	handOver := func() *addresses {
		return newAddresses(&host{Config: cfg, ports: &ports.Host{}, inherited: process.NewInherited(nil, nil)})
	}

	require.NoError(t, restart().change("10.0.0.2", nil))
	require.Equal(t, []string{"10.0.0.2", "10.0.0.1"}, handOver().ports.Private())
	require.Equal(t, []string{"10.0.0.1"}, restart().ports.Private())
	require.Equal(t, []string{"10.0.0.1"}, handOver().ports.Private())
	require.Empty(t, log.String())

	require.NoError(t, os.Mkdir(filepath.Join(cfg.Dir, "private-addresses"), 0o700)) // a folder in place of the file causes a read error even for root
	require.Equal(t, []string{"10.0.0.1"}, handOver().ports.Private())
	require.Contains(t, log.String(), "the changed private address cannot be read")
}
