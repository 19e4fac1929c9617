// Package programs finds the outside programs that .ci/ensure-conda provides for tests.
package programs

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Find returns the path of a program, from the PATH or from the cache that "make e2e" fills.
// If there is none it skips the test, or fails it under CI=true.
func Find(t testing.TB, program string) string {
	t.Helper()
	if path, err := exec.LookPath(program); err == nil {
		return path
	}
	if cache, err := os.UserCacheDir(); err == nil {
		dir := filepath.Join(cache, "forgeyard", "conda", program)
		if _, err := os.Stat(filepath.Join(dir, "installed")); err == nil {
			return filepath.Join(dir, "bin", program)
		}
	}
	stop := t.Skipf
	if os.Getenv("CI") == "true" {
		stop = t.Fatalf
	}
	stop("%s is not installed: put it on the PATH, or install micromamba and run: make programs", program)
	return ""
}
