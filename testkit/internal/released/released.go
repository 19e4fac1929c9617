// Package released gives tests the binary of the released commit, built from git history.
package released

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Binary returns the path of the released forgeyard. The first call in a checkout builds it.
func Binary(t testing.TB) string {
	t.Helper()
	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("find the module: %v", err)
	}
	var stderr bytes.Buffer
	build := exec.Command(filepath.Join(filepath.Dir(string(mod)), ".ci", "released"), "binary")
	build.Stderr = &stderr
	out, err := build.Output()
	if err != nil {
		t.Fatalf("build the released commit: %v\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(out))
}
