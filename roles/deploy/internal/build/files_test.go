// This test covers the size limit of a module's file.

package build

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

func TestHugeModuleIsRefusedInBoundedMemory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "huge.wasm")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.NoError(t, os.Truncate(path, 100*bundle.MaxModule))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := readFile(path, bundle.MaxModule)
	runtime.ReadMemStats(&after)
	require.EqualError(t, err, "huge.wasm is larger than the limit of 8388608 bytes")
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(8*bundle.MaxModule))
}
