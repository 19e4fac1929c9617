// Package released gives tests the binaries of released commits, built from git history. A test of an older
// release's data needs no binary; see package fixture.
package released

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forgeyard/forgeyard/cluster/features"
)

// Second is the commit of the second release, which supports feature version 2.
const Second = "aa5b62f"

// Fourth is the commit of the fourth release, which supports feature version 4.
const Fourth = "2f05907"

// Feature is the newest feature version that the last released version of Forgeyard supports.
const Feature = 13

// Binary returns the path of the binary of the last released Forgeyard version.
func Binary(t testing.TB) string {
	t.Helper()
	return BinaryOf(t, features.PreviousRelease)
}

// BinaryOf returns the path of the forgeyard binary for a released commit. The binary is built once, into a cache that
// all checkouts share. Only the tests of make hosttest ask for a release before the previous one.
func BinaryOf(t testing.TB, commit string) string {
	t.Helper()
	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("find the module: %v", err)
	}
	var stderr bytes.Buffer
	build := exec.Command(filepath.Join(filepath.Dir(string(mod)), ".ci", "released"), "binary", commit)
	build.Stderr = &stderr
	out, err := build.Output()
	if err != nil {
		t.Fatalf("build the released commit: %v\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(out))
}
