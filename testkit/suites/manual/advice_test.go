// This file tests every command that a message of the product advises: it is valid, and no terminal breaks its line.

package manual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
)

// unknown stands for each part of a message that is known only at run time.
const unknown = "1"

var (
	formatVerb = regexp.MustCompile(`%(\[\d\])?[.\d]*[a-z]`)
	// withArguments matches a command that does something else if it is cut off.
	withArguments = regexp.MustCompile(`\bforgeyard( [a-z-]+){1,3} (--[a-z]+[ =]\S|` + unknown + `\b)|\bsudo [a-z]+ (-|allow)`)
	// notAdvice matches the audiences of tokens, the labels of keys, templates, and the beginnings of commands that the code completes.
	notAdvice = regexp.MustCompile(`^forgeyard (console [a-z-]+$|login code|quic )|{{|^\./forgeyard |^forgeyard .* $`)
)

// textOf evaluates a string expression.
func textOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // The error is ignored, so a number literal yields no text.
		return formatVerb.ReplaceAllString(text, unknown)
	case *ast.BinaryExpr:
		return textOf(e.X) + textOf(e.Y)
	}
	return unknown
}

// message is a string of the product's source.
type message struct{ place, text string }

// isHelp reports whether a node holds the help of a command or a flag, which describes commands instead of advising them.
func isHelp(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.KeyValueExpr:
		key, _ := n.Key.(*ast.Ident)
		return key != nil && slices.Contains([]string{"Use", "Short", "Long", "Example"}, key.Name)
	case *ast.CallExpr:
		method, _ := n.Fun.(*ast.SelectorExpr)
		return method != nil && (strings.Contains(method.Sel.Name, "Var") || method.Sel.Name == "MustCompile")
	}
	return false
}

func productMessages(t *testing.T) (messages []message) {
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch name := entry.Name(); {
		case err != nil:
			return err
		case path != root && entry.IsDir() && (name[0] == '.' || name == "testkit" || name == "bin"):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			switch n.(type) {
			case *ast.BasicLit, *ast.BinaryExpr:
				text := strings.ReplaceAll(textOf(n.(ast.Expr)), unknown+"forgeyard", "forgeyard")
				if strings.HasSuffix(path, "judge/findings.go") { // Its caller appends the environment.
					text += " shop/live"
				}
				if strings.Contains(text, " ") && !strings.Contains(text, "SELECT ") && !notAdvice.MatchString(text) {
					messages = append(messages, message{positions.Position(n.Pos()).String(), text})
				}
				return false
			}
			return !isHelp(n)
		})
		return nil
	}))
	return messages
}

func TestEveryAdvisedCommandIsValidAndStaysOnOneLine(t *testing.T) {
	var script, hints []string
	tree := commandTree()
	for _, m := range productMessages(t) {
		for _, part := range diagnosis.SplitAdvice(m.text) {
			if !part.Command {
				// A text of several lines is a file or a screen, which is not wrapped.
				assert.False(t, !strings.Contains(m.text, "\n") && withArguments.MatchString(part.Text), "%s hides a command in prose: %s", m.place, m.text)
				continue
			}
			script = append(script, part.Text)
			checkCommand(t, tree, m, part.Text)
			if !strings.Contains(m.text, "\n") {
				hints = append(hints, strings.TrimSpace(m.text))
			}
		}
	}
	require.Greater(t, len(script), 500)
	for _, width := range []int{40, 80, 200} {
		lines := printedAsHint(t, strings.Join(hints, "\n"), width)
		for _, hint := range hints {
			for _, part := range diagnosis.SplitAdvice(hint) {
				assert.True(t, !part.Command || lines[part.Text], "at %d columns, no line is %q", width, part.Text)
			}
		}
	}
	shell := exec.CommandContext(t.Context(), "bash", "-n")
	shell.Stdin = strings.NewReader(strings.Join(script, "\n"))
	out, err := shell.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// printedAsHint returns the lines that a terminal shows of an error with this hint, without their indentation.
func printedAsHint(t *testing.T, hint string, width int) map[string]bool {
	var screen strings.Builder
	failing := &cobra.Command{Use: "daemon", RunE: func(*cobra.Command, []string) error { return &access.Fault{Hint: hint} }}
	cli.Run(t.Context(), cli.IO{Out: &screen, Err: &screen, Width: width, ErrWidth: width}, cli.Deps{Daemon: failing}, []string{"daemon"})
	lines := map[string]bool{}
	for line := range strings.Lines(screen.String()) {
		lines[strings.TrimSpace(line)] = true
	}
	return lines
}

var shellOperator = regexp.MustCompile(` (&&|\||>|<<<|#).*`)

// checkCommand checks the subcommand, flags and arguments of a command of forgeyard.
func checkCommand(t *testing.T, tree *cobra.Command, m message, line string) {
	words := strings.Fields(strings.NewReplacer("'", "", `"`, "", " PORT", " 1").Replace(shellOperator.ReplaceAllString(line, "")))
	if words[0] != "forgeyard" {
		return
	}
	command, rest, err := tree.Find(words[1:])
	if !assert.NoError(t, err, "%s: %s", m.place, line) {
		return
	}
	command.InitDefaultHelpFlag()
	if !assert.NoError(t, command.ParseFlags(rest), "%s: %s", m.place, line) || slices.Contains(rest, "--help") {
		return
	}
	arguments := command.Flags().Args()
	if len(arguments) > 0 { // Without any, the message only names the command.
		assert.NoError(t, command.ValidateArgs(arguments), "%s: %s", m.place, line)
		takesArguments := !command.HasSubCommands() || strings.Contains(command.Use, " ")
		assert.True(t, takesArguments || arguments[0] == unknown, "%s names an unknown subcommand: %s", m.place, line)
	}
}
