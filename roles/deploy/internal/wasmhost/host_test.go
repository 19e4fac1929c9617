// These tests cover module calls, their limits, and the checks of imports and exports.

package wasmhost_test

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

func one(code []byte, deadline time.Duration) []loader.Module {
	return []loader.Module{{Name: "hook.x", Code: code, Memory: 1 << 20, Deadline: deadline}}
}

func TestModuleSharedByTwoBundlesStaysUsableWhenOneIsClosed(t *testing.T) {
	host, code := wasmhost.New(wasmhost.Config{}), deploytest.Answering(`{"a":1}`)
	first, err := host.Load(t.Context(), one(code, time.Minute))
	require.NoError(t, err)
	second, err := host.Load(t.Context(), one(code, time.Minute))
	require.NoError(t, err)
	defer second.Close()
	first.Close()
	require.Equal(t, map[string][32]byte{"hook.x": sha256.Sum256(code)}, second.Digests())
	var calls sync.WaitGroup
	for range 64 {
		calls.Go(func() {
			out, err := second.Call(t.Context(), "hook.x", []byte("{}"))
			assert.NoError(t, err)
			assert.Equal(t, `{"a":1}`, string(out))
		})
	}
	calls.Wait()
	_, err = second.Call(t.Context(), "hook.x", make([]byte, 1<<20))
	require.ErrorContains(t, err, "could not allocate 1048576 bytes")
}

func TestEveryFailedModuleCallReportsItsTrapOrTimeout(t *testing.T) {
	for cause, modules := range map[string][]loader.Module{
		"it trapped: wasm error: unreachable": one(deploytest.Trapping(), time.Minute),
		"ran past its deadline of 11ms":       one(deploytest.Recursing(), 11*time.Millisecond),
		"ran past its deadline of 10ms":       one(deploytest.Looping(), 10*time.Millisecond),
	} {
		g, err := wasmhost.New(wasmhost.Config{}).Load(t.Context(), modules)
		require.NoError(t, err)
		for range 11 { // Make more concurrent calls than there are workers.
			_, err = g.Call(t.Context(), "hook.x", []byte("{}"))
			require.ErrorContains(t, err, cause)
		}
		g.Close()
	}
}

// importing adds an import of type (i32) -> i32 after the type section.
func importing(from, name string) []byte {
	code := deploytest.Answering("{}")
	end := 10 + int(code[9])
	entry := slices.Concat([]byte{1, byte(len(from))}, []byte(from), []byte{byte(len(name))}, []byte(name), []byte{0, 0})
	return slices.Concat(code[:end], []byte{2, byte(len(entry))}, entry, code[end:])
}

func TestInvalidModulesAreRefusedWithTheirNameAndTheCause(t *testing.T) {
	good := deploytest.Answering("{}")
	small := one(good, time.Second)
	small[0].Memory = 64 << 10
	for cause, modules := range map[string][]loader.Module{
		"does not export forgeyard_call":             one(bytes.Replace(good, []byte("forgeyard_call"), []byte("forgeyard_cxll"), 1), time.Second),
		"does not export memory":                     one(bytes.Replace(good, []byte("memory"), []byte("mxmory"), 1), time.Second),
		"imports wasi_snapshot_preview1.path_open":   one(importing("wasi_snapshot_preview1", "path_open"), time.Second),
		"imports wasi_snapshot_preview1.random_get ": one(importing("wasi_snapshot_preview1", "random_get"), time.Second), // wrong signature
		"imports env.fd_close":                       one(importing("env", "fd_close"), time.Second),
		"over limit of 1 pages":                      small,
	} {
		_, err := wasmhost.New(wasmhost.Config{}).Load(t.Context(), modules)
		require.ErrorContains(t, err, "module hook.x: ")
		require.ErrorContains(t, err, cause)
	}
}
