// This file tests that the schemas agree with the parsers: on the manual's examples, on each shorthand form, and on unknown fields.

package manual

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/roles/source/runfile"
)

var parsers = map[string]func(text string) error{
	"build": func(text string) error {
		_, err := runfile.ReadBuild("file.yaml", strings.NewReader(text))
		return err
	},
	"service": func(text string) error {
		_, err := servicefile.ReadService("file.yaml", strings.NewReader(text), model.Service.ValidateAlone)
		return err
	},
	"environment": func(text string) error {
		_, err := servicefile.ReadEnvironment("file.yaml", strings.NewReader(text))
		return err
	},
}

var spellings = map[string][]string{
	"build": {
		"{on: push, git: yes, env: {A: 1, B: }, jobs: [{name: a, argv: [sleep, 1], env: [A=b], retries: '2', timeout: 0}]}",
		"{on: [push, pull_request], concurrency: {group: g, cancel-in-progress: true}, jobs: {a: {steps: [make, {name: b, run: make}], labels: x}}}",
		"{on: {push: , pull_request: {branches: main}, schedule: {cron: '0 3 * * *'}}, jobs: {a: {run: true}, b: {run: x, needs: a, when: on_failure}}}",
		"{x-a: {b: c}, jobs: {a: {run: x, only: {events: push, paths: a}, outputs: [{name: o, path: o}]}}, release: {project: p, files: a/o}}",
		"{jobs: {a: {run: x, matrix: {n: [1, 2], m: x, include: {n: 3}}, retries: '${{ matrix.n }}', services: {db: {image: db, port: '5432', argv: [a]}}}}}",
	},
	"service": {
		"{run: ./serve, health: /up, secrets: A, writable: tmp, signal: main, switch: stop-first, drain: 1m}",
		"{activate: [a, 1], deactivate: b, check: c, before: d, health: {within: 5s, steady: 0}}",
	},
	"environment": {
		"{name: a/b, hosts: {env: production}, listen: 8080, env: {A: , B: 1}, rollout: {canary: '1', batch: 2, max_errors: 5%, watch: 0}}",
		"{name: a/b, hosts: env=production, x-a: 1}",
	},
}

var mistakes = map[string][]string{
	"build":       {"{name: a}", "{jobs: {a: {argv: make}}}", "{jobs: {a: {run: x, when: never}}}", "{jobs: {a: {run: x, retries: many}}}", "{jobs: {a: {run: x, only: main}}}", "{jobs: {a: {run: x, timeout: soon}}}"},
	"service":     {"{run: x, signal: none}", "{run: {a: b}}", "{run: x, health: [a]}"},
	"environment": {"{name: a/b}", "{name: a/b, hosts: a=b, rollout: {canary: some}}", "{name: a/b, hosts: a=b, env: [a]}"},
}

var yamlBlock = regexp.MustCompile("(?ms)^```yaml\n(.*?)^```$")

// examples returns the manual's YAML blocks, grouped by the kind of file, which it infers from their fields.
func examples(t *testing.T) map[string][]string {
	pages, err := filepath.Glob(filepath.Join(root, "docs/*.md"))
	require.NoError(t, err)
	byKind := map[string][]string{}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range yamlBlock.FindAllStringSubmatch(string(text), -1) {
			for kind, sign := range map[string]string{"build": `(?m)^jobs:`, "service": `^# service\.yaml`, "environment": `(?m)^name: \w+/\w+`} {
				if regexp.MustCompile(sign).MatchString(m[1]) && !strings.HasPrefix(m[1], "# .github/") {
					byKind[kind] = append(byKind[kind], m[1])
				}
			}
		}
	}
	return byKind
}

// withUnknownField returns one variant of a YAML document for each mapping in it. Each variant adds an unknown field to that mapping.
func withUnknownField(t *testing.T, text string) (variants []string) {
	var top yaml.Node
	require.NoError(t, yaml.Unmarshal([]byte(text), &top))
	var visit func(*yaml.Node)
	visit = func(n *yaml.Node) {
		if own := n.Content; n.Kind == yaml.MappingNode {
			n.Content = append(own[:len(own):len(own)], &yaml.Node{Kind: yaml.ScalarNode, Value: "zzz"}, &yaml.Node{Kind: yaml.ScalarNode, Value: "1"})
			variant, err := yaml.Marshal(&top)
			require.NoError(t, err)
			n.Content, variants = own, append(variants, string(variant))
		}
		for _, child := range n.Content {
			visit(child)
		}
	}
	visit(&top)
	return variants
}

func TestSchemasAgreeWithTheParsers(t *testing.T) {
	inManual := examples(t)
	for kind, parse := range parsers {
		compiled, err := jsonschema.NewCompiler().Compile(schemaPath(kind))
		require.NoError(t, err)
		validate := func(text string) error {
			var value map[string]any
			require.NoError(t, yaml.Unmarshal([]byte(text), &value), text)
			asJSON, err := json.Marshal(value)
			require.NoError(t, err)
			instance, err := jsonschema.UnmarshalJSON(bytes.NewReader(asJSON))
			require.NoError(t, err)
			return compiled.Validate(instance)
		}
		require.NotEmpty(t, inManual[kind])
		for _, text := range append(inManual[kind], spellings[kind]...) {
			assert.NoError(t, parse(text), text)
			assert.NoError(t, validate(text), text)
			for _, variant := range withUnknownField(t, text) {
				if err := parse(variant); err == nil {
					assert.NoError(t, validate(variant), variant)
				} else if strings.Contains(err.Error(), "unknown field") {
					assert.Error(t, validate(variant), variant)
				}
			}
		}
		for _, text := range mistakes[kind] {
			assert.Error(t, parse(text), text)
			assert.Error(t, validate(text), text)
		}
	}
}
