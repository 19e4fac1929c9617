// This file tests the function Owed, which says how often each fault must be injected. No other code
// may define such counts, and Owed may list only faults that a test suite injects.

package record

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A suite records how often it injected each fault, together with the required count for that fault, if there is one.
func TestChaosSuiteRecordsInjectedAndRequiredFaultCounts(t *testing.T) {
	all := recorded(t)
	r := &run{TB: t}
	s := Begin(r, "agents")
	s.Add(killed, 3)
	s.Add("something else", 4)
	r.end()
	require.Equal(t, Counts{{Suite: "agents", Fault: killed, Count: 3, Owed: 20}, {Suite: "agents", Fault: "something else", Count: 4}}, all().Sum())
	require.Equal(t, []int{20, 0}, []int{all()[0].Owed, all()[1].Owed})
}

// A fault's target count says how often the test suites should inject it. To catch targets for faults that no suite injects,
// this test looks for each fault's name in the Go source. The name may be one string literal or two concatenated ones.
func TestEveryRequiredChaosFaultIsNamedInTheGoCode(t *testing.T) {
	literals := map[string]bool{}
	require.NoError(t, filepath.WalkDir("../..", func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() && path == filepath.Join("..", "..", "testkit", "record") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
				if text, err := strconv.Unquote(l.Value); err == nil {
					literals[text] = true
				}
			}
			return true
		})
		return nil
	}))
	span := regexp.MustCompile(`\d+ms$`) // Strip the duration from the end of a fault's name, because the string literal in the source lacks it.
	seen := map[string]bool{}
	for _, c := range Owed() {
		require.Positive(t, c.Owed, c.Fault)
		require.False(t, seen[c.Suite+"/"+c.Fault], "%s is owed twice", c.Fault)
		seen[c.Suite+"/"+c.Fault] = true
		require.Equal(t, c.Owed, Owes(c.Suite, c.Fault))
		if c.Suite == realProcesses {
			continue
		}
		fault := span.ReplaceAllString(c.Fault, "")
		made := literals[fault]
		for i := range fault {
			made = made || literals[fault[:i]] && literals[fault[i:]]
		}
		require.True(t, literals[c.Suite], "there is no suite %s", c.Suite)
		require.True(t, made, "nothing makes %s", c.Fault)
	}
}
