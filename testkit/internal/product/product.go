// Package product gives tests the forgeyard binary of this checkout.
package product

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Binary returns the path of the Forgeyard binary, which the Makefile passes in FORGEYARD_BIN. If that
// variable is empty, Binary compiles a binary for the test.
func Binary(t testing.TB) string {
	t.Helper()
	if b := os.Getenv("FORGEYARD_BIN"); b != "" {
		// This also makes go test discard a cached result when the binary changes, even if only a shell runs it.
		if _, err := os.Stat(b); err != nil {
			t.Fatalf("FORGEYARD_BIN: %v", err)
		}
		return b
	}
	return Build(t, "cmd/forgeyard")
}

// Build compiles the program in a folder of this module for the test.
func Build(t testing.TB, folder string) string {
	t.Helper()
	out := filepath.Join(t.TempDir(), filepath.Base(folder))
	if text, err := exec.Command("go", "build", "-o", out, "github.com/forgeyard/forgeyard/"+folder).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", folder, err, text)
	}
	return out
}
