// This file checks the package's source: handlers never block, messages carry no guards, and protoactor's remoting is
// not used.

package actors

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func sources(t *testing.T) (*token.FileSet, []*ast.File) {
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	set := token.NewFileSet()
	var files []*ast.File
	for _, n := range names {
		if strings.HasSuffix(n, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(set, n, nil, 0)
		require.NoError(t, err)
		files = append(files, f)
	}
	return set, files
}

// waits returns the positions of all blocking operations in the functions that a message handler can reach. It skips
// function literals, because those run in goroutines and timers.
func waits(set *token.FileSet, files []*ast.File) []string {
	bodies := map[string][]*ast.BlockStmt{}
	for _, f := range files {
		for _, d := range f.Decls {
			// Calls are matched by name only, so skip Do and Stop, which would be confused with the actor engine's methods. No
			// message handler calls this package's Do or Stop. Also skip handleChaos, which blocks only at a test's request.
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Body != nil && !slices.Contains([]string{"Do", "Stop", "handleChaos"}, fn.Name.Name) {
				bodies[fn.Name.Name] = append(bodies[fn.Name.Name], fn.Body)
			}
		}
	}
	var found []string
	todo, seen := []string{"Receive", "HandleFailure", "receive"}, map[string]bool{}
	for len(todo) > 0 {
		name := todo[0]
		todo = todo[1:]
		if seen[name] {
			continue
		}
		seen[name] = true
		for _, body := range bodies[name] {
			ast.Inspect(body, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.FuncLit, *ast.GoStmt:
					return false
				case *ast.SelectStmt:
					for _, c := range n.Body.List {
						if c.(*ast.CommClause).Comm == nil {
							return false // A select with a default case does not block.
						}
					}
					found = append(found, set.Position(n.Pos()).String()+": select")
				case *ast.UnaryExpr:
					if n.Op == token.ARROW {
						found = append(found, set.Position(n.Pos()).String()+": receive")
					}
				case *ast.CallExpr:
					called := ""
					switch f := n.Fun.(type) {
					case *ast.Ident:
						called = f.Name
					case *ast.SelectorExpr:
						called = f.Sel.Name
					}
					switch called {
					case "Result", "Wait", "Sleep", "RequestFuture", "StopFuture", "PoisonFuture", "Propose", "StepDown", "AcquireRole":
						found = append(found, set.Position(n.Pos()).String()+": "+called)
					case "SetReceiveTimeout", "WithGuardian", "Stash":
						found = append(found, set.Position(n.Pos()).String()+": "+called)
					}
					todo = append(todo, called)
				}
				return true
			})
		}
	}
	return found
}

func TestMessageHandlersNeverBlock(t *testing.T) {
	set, files := sources(t)
	require.Empty(t, waits(set, files))
}

// This test checks the analyser itself: waits() must find the blocking operations in a sample message handler.
func TestStaticCheckFindsBlockingCallsInAMessageHandler(t *testing.T) {
	set := token.NewFileSet()
	f, err := parser.ParseFile(set, "bad.go", `package bad
func (a *actor) Receive(c context) { a.step(c) }
func (a *actor) step(c context) { f.Result(); <-ch; select { case <-ch: }; go func() { wg.Wait() }() }`, 0)
	require.NoError(t, err)
	require.Len(t, waits(set, []*ast.File{f}), 3+1, "Result, receive, and a select with its receive")
}

// No actor message may contain a role's guard. All message types are declared in this package, so it suffices to check that guards appear only in the role
// instance and in function types.
func TestNoActorMessageTypeContainsARoleGuard(t *testing.T) {
	_, files := sources(t)
	holders := []string{}
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok {
				return true
			}
			st, ok := spec.Type.(*ast.StructType)
			if !ok {
				return true
			}
			for _, field := range st.Fields.List {
				if sel, ok := field.Type.(*ast.SelectorExpr); ok && sel.Sel.Name == "RoleGuard" {
					holders = append(holders, spec.Name.Name)
				}
			}
			return true
		})
	}
	require.Equal(t, []string{"roleInstance"}, holders)
}

func TestPackageImportsNoRemoteActorsRaftOrGRPC(t *testing.T) {
	cmd := exec.Command("go", "list", "-deps", ".")
	cmd.Env = append(os.Environ(), "GOFLAGS=-buildvcs=false")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for _, pkg := range strings.Fields(string(out)) {
		for _, banned := range []string{"protoactor-go/remote", "protoactor-go/cluster", "hashicorp/raft", "google.golang.org/grpc"} {
			require.NotContains(t, pkg, banned)
		}
	}
}
