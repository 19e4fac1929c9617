// Package released gives tests the binaries of released commits, built from git history.
package released

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/testkit/internal/tier"
)

// First is the commit of Forgeyard's first release, which supports only feature version 1.
const First = "c98472f"

// Second is the commit of the second release, which supports feature version 2.
const Second = "aa5b62f"

// Fourth is the commit of the fourth release, which supports feature version 4.
const Fourth = "2f05907"

// Fifth is the commit of Forgeyard's fifth release, which supports feature version 5.
const Fifth = "570f1911"

// Sixth is the Git commit of Forgeyard's sixth release, which supports feature version 6.
const Sixth = "49ad043c"

// Seventh is the commit of Forgeyard's seventh release, which supports feature version 7.
const Seventh = "78c83016"

// Eighth is the commit of the eighth release, which supports feature version 8.
const Eighth = "f2cda4c4"

// Ninth is the commit of the ninth release, which supports feature version 9.
const Ninth = "7a1f4f1a"

// Tenth is the commit of the tenth release, which supports feature version 10.
const Tenth = "d67b32de"

// Eleventh is the commit of the eleventh release, which supports feature version 11.
const Eleventh = "922bbf82"

// Feature is the newest feature version that the last released version of Forgeyard supports.
const Feature = 13

// Binary returns the path of the binary of the last released Forgeyard version.
func Binary(t testing.TB) string {
	t.Helper()
	return BinaryOf(t, features.PreviousRelease)
}

// InTier reports whether the running make target should test compatibility with the Forgeyard version
// at the given commit. `make core` tests only against the most recently released version.
func InTier(commit string) bool {
	return commit == features.PreviousRelease || tier.Current() != tier.Core
}

// BinaryOf returns the path of the forgeyard binary for a released commit. The binary is built once, into a cache that all checkouts share.
func BinaryOf(t testing.TB, commit string) string {
	t.Helper()
	if !InTier(commit) {
		t.Fatalf("make core does not build the release %s; check released.InTier, or remove this test from .ci/core-tests", commit)
	}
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
