// Package corpus adds named seeds to fuzz targets, and keeps them as committed files in testdata/fuzz/<target>/<name>.
//
// A seed comes from this build's encoders and its file from an earlier build's, so the decoder is tested with both.
// UPDATE_GOLDEN=1 writes the files that are missing and never replaces one.
package corpus

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Add adds a seed input to a fuzz target. The name must be unique among the target's seeds. The args
// must match the target's parameters, which may be []byte, string, bool, byte, int or int64.
func Add(f *testing.F, name string, args ...any) {
	f.Helper()
	f.Add(args...)
	if os.Getenv("UPDATE_GOLDEN") == "" {
		return
	}
	// Use only characters that a Go module zip allows in file names.
	path := filepath.Join("testdata", "fuzz", f.Name(), strings.NewReplacer("'s ", "-", " ", "-", "NUL", "nul-byte").Replace(name))
	if _, err := os.Lstat(path); err == nil {
		return
	}
	text, err := file(args)
	require.NoError(f, err, name)
	require.NoError(f, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(f, os.WriteFile(path, text, 0o644))
}

// file is a corpus file as go test reads it.
func file(args []any) ([]byte, error) {
	b := []byte("go test fuzz v1\n")
	for _, a := range args {
		switch a := a.(type) {
		case []byte:
			b = fmt.Appendf(b, "[]byte(%q)\n", a)
		case string:
			b = fmt.Appendf(b, "string(%q)\n", a)
		case byte:
			b = fmt.Appendf(b, "byte(%q)\n", a)
		case bool, int, int64:
			b = fmt.Appendf(b, "%T(%v)\n", a, a)
		default:
			return nil, fmt.Errorf("unsupported argument type %T", a)
		}
	}
	return b, nil
}
