// This file extracts the list of metrics from the Go source code. Scraping a daemon would miss the metrics that appear
// only once they have a value. TestTutorialCommandsPrintWhatThePageShows compares the list with what real daemons serve.

package manual

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type metric struct {
	name, kind, help string
	labels           []string
}

func writeMetrics(t *testing.T, p *page) {
	p.line("# Metrics\n\nEvery metric of Forgeyard's own at a daemon's `/metrics`. [Monitoring](../monitoring.md) says how to scrape them, and has the alerts.")
	p.table("metric", "type", "labels", "meaning")
	var all []metric
	for _, pkg := range metricPackages(t) {
		all = append(all, pkg.metrics(t)...)
	}
	slices.SortFunc(all, func(a, b metric) int { return strings.Compare(a.name, b.name) })
	for _, m := range all {
		p.row(code(m.name), m.kind, strings.Join(m.labels, ", "), plain(m.help))
	}
}

// metricPackage holds those files of a package that use Prometheus, and their constants.
type metricPackage struct {
	files     []*ast.File
	constants map[string]ast.Expr
}

func metricPackages(t *testing.T) map[string]*metricPackage {
	packages := map[string]*metricPackage{}
	visit := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/examples/") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), "client_golang/prometheus") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		pkg := cmp.Or(packages[filepath.Dir(path)], &metricPackage{constants: map[string]ast.Expr{}})
		packages[filepath.Dir(path)], pkg.files = pkg, append(pkg.files, file)
		for n := range ast.Preorder(file) {
			if spec, ok := n.(*ast.ValueSpec); ok && len(spec.Names) == len(spec.Values) {
				for i, name := range spec.Names {
					pkg.constants[name.Name] = spec.Values[i]
				}
			}
		}
		return nil
	}
	for _, dir := range []string{"actors", "cluster", "cmd", "fsm", "migrations", "roles", "transport"} {
		require.NoError(t, filepath.WalkDir(filepath.Join(root, dir), visit))
	}
	return packages
}

var constructor = regexp.MustCompile(`^prometheus\.New(Counter|Gauge|Histogram|Summary)(Vec|Func)?$`)

func (p *metricPackage) metrics(t *testing.T) (all []metric) {
	for _, file := range p.files {
		ast.Inspect(file, func(n ast.Node) bool {
			if f, ok := n.(*ast.FuncDecl); ok && f.Name.Name == "desc" {
				return false // Skip the body of desc, the helper in cluster/obs. The metrics are collected from the calls to it.
			}
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			switch called, args := types.ExprString(call.Fun), call.Args; {
			case called == "desc":
				all = append(all, described(p.text(t, p.constants["namespace"])+"_"+p.text(t, args[0]), p.text(t, args[1]), p.texts(t, args[2:])))
			case called == "prometheus.NewDesc":
				all = append(all, described(p.text(t, args[0]), p.text(t, args[1]), p.texts(t, elements(args[2]))))
			case constructor.MatchString(called):
				m := p.options(t, args[0])
				m.kind = strings.ToLower(constructor.FindStringSubmatch(called)[1])
				if strings.HasSuffix(called, "Vec") {
					m.labels = append(m.labels, p.texts(t, elements(args[1]))...)
				}
				all = append(all, m)
			}
			return true
		})
	}
	return all
}

// described returns the metric for a prometheus.Desc. A Desc has no type, so the type is inferred from Prometheus's naming conventions.
func described(name, help string, labels []string) metric {
	if strings.HasSuffix(name, "_total") {
		return metric{name, "counter", help, labels}
	}
	if strings.HasSuffix(name, "_request_seconds") {
		return metric{name, "histogram", help, labels}
	}
	return metric{name, "gauge", help, labels}
}

// options extracts a metric's name and help text from a Go expression. The expression is either a literal such as prometheus.CounterOpts,
// or a call with the name and help text as arguments. For a call, the package's metricPrefix is prepended to the name.
func (p *metricPackage) options(t *testing.T, e ast.Expr) metric {
	if call, ok := e.(*ast.CallExpr); ok {
		return metric{name: p.text(t, p.constants["metricPrefix"]) + p.text(t, call.Args[0]), help: p.text(t, call.Args[1])}
	}
	given := fields(e)
	var parts []string
	for _, key := range []string{"Namespace", "Subsystem", "Name"} {
		if part, ok := given[key]; ok {
			parts = append(parts, p.text(t, part))
		}
	}
	return metric{name: strings.Join(parts, "_"), help: p.text(t, given["Help"]), labels: slices.Sorted(maps.Keys(fields(given["ConstLabels"])))}
}

func elements(e ast.Expr) []ast.Expr {
	if literal, ok := e.(*ast.CompositeLit); ok {
		return literal.Elts
	}
	return nil
}

func fields(e ast.Expr) map[string]ast.Expr {
	byKey := map[string]ast.Expr{}
	for _, element := range elements(e) {
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			byKey[strings.Trim(types.ExprString(pair.Key), `"`)] = pair.Value
		}
	}
	return byKey
}

// text evaluates a constant string.
func (p *metricPackage) text(t *testing.T, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(e.Value)
		require.NoError(t, err)
		return text
	case *ast.BinaryExpr:
		return p.text(t, e.X) + p.text(t, e.Y)
	case *ast.Ident:
		if value, ok := p.constants[e.Name]; ok {
			return p.text(t, value)
		}
	}
	t.Fatalf("package %s: a metric's name, help and labels must be constants, and %s is not", p.files[0].Name, types.ExprString(e))
	return ""
}

func (p *metricPackage) texts(t *testing.T, list []ast.Expr) (all []string) {
	for _, e := range list {
		all = append(all, p.text(t, e))
	}
	return all
}
