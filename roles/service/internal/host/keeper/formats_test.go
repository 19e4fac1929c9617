// This file tests the stored files and messages of Forgeyard 0.6.0. The files in testdata/0.6.0 were written by that
// release's types, with their fields filled in.

package keeper

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func requireSameBytes[T any](t *testing.T, name string) {
	released, err := os.ReadFile(filepath.Join("testdata/0.6.0", name))
	require.NoError(t, err)
	var value T
	require.NoError(t, json.Unmarshal(released, &value))
	written, err := json.Marshal(value)
	require.NoError(t, err)
	require.Equal(t, string(released), string(written)+"\n")
}

func TestJSONFromEarlierForgeyardVersionsRoundTripsUnchanged(t *testing.T) {
	requireSameBytes[state](t, "state.json")
	requireSameBytes[home.Record](t, "home.json")
	requireSameBytes[wire.Order](t, "order.json")
	requireSameBytes[wire.Report](t, "report.json")

	dir := folder.Folder(t.TempDir())
	require.NoError(t, errors.Join(os.MkdirAll(dir.Restoring("R"), 0o700), volumes.Swap(dir, "R")))
	journal, err := os.ReadFile(dir.Swap())
	require.NoError(t, err)
	require.Equal(t, `{"rollout":"R","aside":true}`, string(journal))
}
