// This file tests that every command suggested by a doctor finding or a notification is valid CLI syntax.

package manual

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
)

var (
	formatVerb   = regexp.MustCompile(`%(\[\d\])?[.\d]*[a-z]`)
	adviceFolder = regexp.MustCompile(`(cluster/health|daemon/judge|daemon/record|internal/notify|roles/fleetbackup)$`)
)

// textOf evaluates a string expression. It substitutes "1" for each part that is known only at run time.
func textOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // The error is ignored, so a number literal yields no text.
		return formatVerb.ReplaceAllString(text, "1")
	case *ast.BinaryExpr:
		return textOf(e.X) + textOf(e.Y)
	}
	return "1"
}

// textsOfFindings returns the message texts in the Go source files that create doctor's findings or notifications.
func textsOfFindings(t *testing.T) (texts []string) {
	require.NoError(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(source, []byte("health.Finding{")) && !adviceFolder.MatchString(filepath.Dir(path)) {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, source, 0)
		require.NoError(t, err)
		environment := ""
		if strings.HasSuffix(path, "judge/findings.go") {
			environment = " shop/live"
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n.(type) {
			case *ast.BasicLit, *ast.BinaryExpr:
				texts = append(texts, strings.ReplaceAll(textOf(n.(ast.Expr)), "1forgeyard", "forgeyard")+environment)
				return false
			}
			return true
		})
		return nil
	}))
	return texts
}

func TestDoctorFindingsSuggestOnlyValidCommands(t *testing.T) {
	tree, checked := commandTree(), 0
	for _, text := range textsOfFindings(t) {
		for _, part := range diagnosis.SplitAdvice(text) {
			line, isOurs := strings.CutPrefix(part.Text, "forgeyard ")
			if !part.Command || !isOurs || strings.Contains(text, "SELECT ") {
				continue
			}
			checked++
			command, rest, err := tree.Find(strings.Fields(strings.ReplaceAll(line, "'", "")))
			require.NoError(t, err, text)
			command.InitDefaultHelpFlag()
			if assert.NoError(t, command.ParseFlags(rest), text) && !slices.Contains(rest, "--help") {
				assert.NoError(t, command.ValidateArgs(command.Flags().Args()), text)
				takesArguments := !command.HasSubCommands() || strings.Contains(command.Use, " ")
				assert.True(t, takesArguments || command.Flags().NArg() == 0, "%q names an unknown subcommand", text)
			}
		}
	}
	require.Greater(t, checked, 80)
}
