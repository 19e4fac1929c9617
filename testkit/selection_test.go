//go:build e2e

// This file tests how make e2e selects its tests. A test that it misses would silently run in no tier.

package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestE2ERunsTheTestsThatTheRaceTierSkips(t *testing.T) {
	tool, dir := filepath.Join(t.TempDir(), "e2etests"), t.TempDir()
	out, err := exec.Command("go", "build", "-C", moduleRoot(t), "-o", tool, "./.ci/e2etests").CombinedOutput()
	require.NoError(t, err, "%s", out)
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"mixed/a_test.go": `package p
			func TestQuick(t *testing.T) { recursive() }
			func TestLong(t *testing.T) { sample.Long(t) }
			func TestCostly(t *testing.T) { t.Run("", func(t *testing.T) { sample.Costly(t) }) }
			func TestHelper(t *testing.T) { check(t) }
			func TestMethod(t *testing.T) { newWorld().rows() }
			func TestVariable(t *testing.T) { _ = cases() }`,
		"mixed/helpers_test.go": `package p
			var cases = func() int { return sample.Count(1, 9) }
			func recursive() { recursive() }
			func check(t *testing.T) { rapid.Check(t, nil) }
			func (world) rows() bool { return testing.Short() }`,
		"mixed/real_test.go":      "//go:build e2e\n\npackage p; func TestMain(*testing.M) {}; func TestReal(t *testing.T) { sample.Of(1) }",
		"mixed/chaos_test.go":     "//go:build chaos\n\npackage p; func TestChaos(t *testing.T) { sample.Of(1) }",
		"complete/a_test.go":      "package p; func TestComplete(*testing.T) {}",
		"extended/a_test.go":      "package p; func TestContract(*testing.T) {}",
		"extended/server_test.go": "//go:build e2e\n\npackage p; func init() {}",
		"skipped/a_test.go":       "package p; func Example() {}; func FuzzSeeds(*testing.F) {}; func BenchmarkSpeed(*testing.B) {}",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	require.NoError(t, os.CopyFS(dir, files))
	selected := func(flags ...string) []string {
		cmd := exec.Command(tool, append(flags, "mixed", "complete", "extended", "skipped")...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return strings.Fields(string(out))
	}

	require.Equal(t, []string{"-run=^(TestReal)$", "mixed"}, selected())
	require.Equal(t,
		[]string{"-run=^(Example|FuzzSeeds|TestContract|TestCostly|TestHelper|TestMethod|TestVariable)$", "mixed", "extended", "skipped"},
		selected("-rest", "-whole", "^skipped$"))
	require.Equal(t, []string{"-run=^(Example|FuzzSeeds|TestCostly)$", "mixed", "skipped"}, selected("-costly", "-whole", "^skipped$"))
}
