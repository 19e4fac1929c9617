// This test covers the features that an agent advertises.

package agent

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestOnlyAnAgentWithContainersOffersServiceContainers(t *testing.T) {
	cfg := AgentConfig{SecretsDir: t.TempDir()}
	require.NoError(t, os.Chmod(cfg.SecretsDir, 0o700))
	labels, err := advertised(cfg)
	require.NoError(t, err)
	require.NotContains(t, labels, model.FeatureServices)

	cfg.Containers = &executor.Containers{}
	both, err := advertised(cfg)
	require.NoError(t, err)
	require.ElementsMatch(t, append(labels, model.FeatureContainers, model.FeatureServices), both)
}
