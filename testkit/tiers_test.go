//go:build e2e

// This file checks that every test in the repository is run by some make target (tier), and belongs to some CI area.

package testkit

import (
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations/mutant"
	"github.com/forgeyard/forgeyard/testkit/mutants"
)

// declaredTest is a test, an example or a fuzz target.
type declaredTest struct {
	name string
	dir  string // relative to the root of the module
	file string
	long bool
}

// compiledWith reports whether the test's file is part of a build with these tags.
func (d declaredTest) compiledWith(t *testing.T, tags ...string) bool {
	context := build.Default
	context.BuildTags = tags
	matches, err := context.MatchFile(filepath.Split(d.file))
	require.NoError(t, err)
	return matches
}

// declaredTests finds the tests by reading the source files directly, so that it cannot share a bug with the tools that select tests.
func declaredTests(t *testing.T) (tests []declaredTest) {
	// Skip this directory, which is a separate Go module. TestExternalGoClientFollowsALogAcrossAFailover runs its example.
	const consumer = "testkit/suites/api/consumer"
	root, signature := moduleRoot(t), regexp.MustCompile(`^func ((?:Test|Fuzz|Example)\w*)\(`)
	for _, path := range outputLines(t, "git", "ls-files", "--cached", "--others", "--exclude-standard", "*_test.go", ":!"+consumer) {
		file := filepath.Join(root, path)
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		syntax, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, declaration := range syntax.Decls {
			function := string(source[declaration.Pos()-syntax.FileStart : declaration.End()-syntax.FileStart])
			if match := signature.FindStringSubmatch(function); match != nil && match[1] != "TestMain" {
				tests = append(tests, declaredTest{match[1], filepath.Dir(path), file, strings.Contains(function, "\tsample.Long(")})
			}
		}
	}
	require.NotEmpty(t, tests)
	return tests
}

// outputLines runs a command in the root of the module.
func outputLines(t *testing.T, name string, args ...string) []string {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = moduleRoot(t), t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// rowsOf returns the words of each line of a table in the folder .ci.
func rowsOf(t *testing.T, name string) (rows [][]string) {
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), ".ci", name))
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			rows = append(rows, words)
		}
	}
	return rows
}

// selectedBy runs .ci/packages to get the `go test` arguments for a selection. It returns a function
// that reports whether those arguments select a test.
func selectedBy(t *testing.T, selection ...string) func(declaredTest) bool {
	return selectedInShard(t, "1/1", selection...)
}

// selectedInShard is like selectedBy, for one value of the variable SHARD.
func selectedInShard(t *testing.T, shard string, selection ...string) func(declaredTest) bool {
	args := outputLines(t, "env", append([]string{"SHARD=" + shard, ".ci/packages"}, selection...)...)
	names := regexp.MustCompile("")
	if pattern, ok := strings.CutPrefix(args[0], "-run="); ok {
		args, names = args[1:], regexp.MustCompile(pattern)
	}
	skipped := regexp.MustCompile("^$")
	if pattern, ok := strings.CutPrefix(args[0], "-skip="); ok {
		args, skipped = args[1:], regexp.MustCompile(pattern)
	}
	dirs := outputLines(t, "go", append([]string{"list", "-find", "-tags", "e2e,hosts", "-f", "{{.Dir}}"}, args...)...)
	return func(d declaredTest) bool {
		return slices.Contains(dirs, filepath.Dir(d.file)) && names.MatchString(d.name) && !skipped.MatchString(d.name)
	}
}

func TestEveryTestBelongsToATier(t *testing.T) {
	inTest, inLong := selectedBy(t, "test"), selectedBy(t, "long")
	inUntagged, inTagged, inHosts := selectedBy(t, "untagged"), selectedBy(t, "tagged"), selectedBy(t, "hosts")
	inHistories := selectedBy(t, "histories")
	tests, suites := declaredTests(t), rowsOf(t, "chaos-tests")
	for _, d := range tests {
		if d.compiledWith(t) {
			assert.True(t, inTest(d) && !d.long || inLong(d), "make ci does not run %s of %s", d.name, d.dir)
		}
		e2e := d.compiledWith(t, "e2e") && (inTagged(d) || inUntagged(d) || inHistories(d))
		hosts := d.compiledWith(t, "hosts") && inHosts(d)
		chaos := d.compiledWith(t, "chaos") && slices.ContainsFunc(suites, func(row []string) bool {
			return row[1] == d.dir && regexp.MustCompile(row[2]).MatchString(d.name)
		})
		assert.True(t, e2e || hosts || chaos, "no tier runs %s of %s", d.name, d.dir)
	}
	scripts := strings.Join(outputLines(t, "cat", ".ci/chaos", ".ci/soak"), "\n")
	for _, row := range suites {
		assert.True(t, strings.Contains(scripts, "packages pattern "+row[0]+")"), "no script runs the suite %s", row[0])
	}
	for _, row := range rowsOf(t, "core-tests") {
		exists := slices.ContainsFunc(tests, func(d declaredTest) bool { return d.dir == row[0] && d.name == row[1] && inTagged(d) })
		assert.True(t, exists, ".ci/core-tests names %s, but %s has no such test with the tag e2e", row[1], row[0])
	}
}

func TestMakeTestRunsTheQuickTestsOfTheCoreAndLongDoesNotRepeatThem(t *testing.T) {
	inTest, inLong := selectedBy(t, "test"), selectedBy(t, "long")
	tests, named := declaredTests(t), map[string]int{}
	for _, d := range tests {
		named[d.name]++
	}
	for _, d := range tests {
		if !d.compiledWith(t) {
			continue
		}
		isCore := slices.ContainsFunc([]string{"fsm", "cluster", "actors", "transport", "roles/store"},
			func(folder string) bool { return within(d.dir, folder) })
		if isCore && !d.long {
			assert.True(t, inTest(d), "make test does not run %s of %s", d.name, d.dir)
		}
		if named[d.name] == 1 { // go test selects by name in all packages.
			assert.False(t, inTest(d) && inLong(d), "make ci runs %s twice", d.name)
		}
	}
}

func TestMakeTestCatchesTheMutantsOfTheFenceAndOfRevocation(t *testing.T) {
	inTest, tests := selectedBy(t, "test"), declaredTests(t)
	wanted := []mutant.Name{
		mutant.PlainReadFence, mutant.KeyShareFence, mutant.FenceInsideStatement,
		mutant.GuardOutlivesLease, mutant.CancelBeforeInactive, mutant.InvalidateBeforeCancel,
	}
	for _, c := range mutants.Catalog() {
		top, _, _ := strings.Cut(c.Test.Run, "/")
		catches := func(d declaredTest) bool { return d.dir == c.Test.Package && top == "^"+d.name+"$" && inTest(d) }
		if slices.ContainsFunc(tests, catches) {
			wanted = slices.DeleteFunc(wanted, func(name mutant.Name) bool { return name == c.Mutant })
		}
	}
	require.Empty(t, wanted, "make test leaves out the tests that catch these")
}

func TestEveryTestedPackageBelongsToAnArea(t *testing.T) {
	selection := []string{"area"}
	for _, row := range rowsOf(t, "areas") {
		selection = append(selection, row[0])
	}
	inArea := selectedBy(t, selection...)
	for _, d := range declaredTests(t) {
		require.True(t, inArea(d) || !d.compiledWith(t, "e2e"), "add %s to .ci/areas", d.dir)
	}
}
