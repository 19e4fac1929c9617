// This file tests that the catalog is complete and its patches apply, and when a mutant counts as caught.

package mutants

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/forgeyard/forgeyard/migrations/mutant"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Every patch file has a case in the catalog, and every case has a patch file.
func TestMutantCatalogIsComplete(t *testing.T) {
	var names []mutant.Name
	for _, c := range Catalog() {
		names = append(names, c.Mutant)
		require.NotEmpty(t, c.Breaks)
	}
	require.ElementsMatch(t, mutant.Names(), names)
	require.GreaterOrEqual(t, len(names), 10)
	require.Len(t, Quick(), 5)
}

// make lint runs this test too.
func TestEveryMutationPatchAppliesToTheCurrentCode(t *testing.T) {
	for _, c := range Catalog() {
		_, err := c.writeOverlay("../..", t.TempDir())
		assert.NoError(t, err)
	}
}

func TestMutantPatchMustMatchTheSourceExactlyOnce(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, "p"), 0o700))
	for name, text := range map[string]string{"a.go": "one\ntwo\nboth\n", "b.go": "three\nboth\n", "a_test.go": "three\n"} {
		require.NoError(t, os.WriteFile(filepath.Join(root, "p", name), []byte(text), 0o600))
	}
	files, err := applyPatch(root, "# why\nin p\n-ne\n-tw\n+n\n-three\n+3\n+4\n")
	require.NoError(t, err)
	require.Equal(t, map[string]string{filepath.Join(root, "p", "a.go"): "ono\nboth\n", filepath.Join(root, "p", "b.go"): "3\n4\nboth\n"}, files)
	for patch, want := range map[string]string{
		"in p\n-both\n+x\n":       "2 times",
		"in p/a.go\n-three\n+x\n": "0 times",
		"in gone\n-one\n+x\n":     "0 times",
		"in p\n+x\n":              "line 2",
		"-one\n+x\n":              "line 1",
		"# nothing\n":             "changes nothing",
	} {
		_, err := applyPatch(root, patch)
		require.ErrorContains(t, err, want, patch)
	}
}

func TestVerdictSaysWhetherAMutantWasCaught(t *testing.T) {
	const fails = "--- FAIL: TestX (0.00s)\n    x_test.go:9: \n" +
		"        \tError Trace:\t/a/help_test.go:3\n" +
		"        \t            \t\t\t\t/a/x_test.go:9\n        \t            \t\t\t\t/usr/asm.s:7\n" +
		"        \tError:      \tShould be\n        \t            \tfalse\n" +
		"        \tTest:       \tTestX\n        \tMessages:   \tit leads\n"
	passed := Run{Output: "--- PASS: TestX (0.00s)\nPASS\n"}
	caught := Trial{passed, Run{Failed: true, Output: fails}}
	require.NoError(t, caught.verdict())
	require.Equal(t, "help_test.go:3 < x_test.go:9: it leads: Should be false", caught.Finding())
	plain := Trial{passed, Run{Failed: true, Output: "    x_test.go:5: a log line\n    x_test.go:9: a task runs twice\n--- FAIL: TestX (0.00s)\n"}}
	require.NoError(t, plain.verdict())
	require.Equal(t, "x_test.go:9: a task runs twice", plain.Finding())
	for name, c := range map[string]struct {
		trial Trial
		want  string
	}{
		"fails anyway": {Trial{Run{Failed: true, Output: fails}, caught.Planted}, "fails without"},
		"no such test": {Trial{Run{Output: "testing: warning: no tests to run\nPASS\n"}, caught.Planted}, "no test"},
		"survives":     {Trial{passed, Run{Output: passed.Output}}, ErrSurvived.Error()},
		"hangs":        {Trial{passed, Run{Failed: true, Output: fails + "panic: test timed out after 1s\n"}}, "hangs"},
		"breaks":       {Trial{passed, Run{Failed: true, Output: "    x_test.go:5: a log line\n--- FAIL: TestX (0.00s)\npanic: nil map\n"}}, "no assertion"},
	} {
		require.ErrorContains(t, c.trial.verdict(), c.want, name)
	}
}
