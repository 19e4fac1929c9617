// This file generates the JSON Schemas for editors from the parsers' Go types, and from the tables in the reference documentation.

package manual

import (
	"cmp"
	"encoding"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	services "github.com/forgeyard/forgeyard/roles/service/model"
	builds "github.com/forgeyard/forgeyard/roles/source/model"
)

// schema is the part of JSON Schema (draft 7) that is needed here.
type schema struct {
	Dialect     string            `json:"$schema,omitempty"`
	Title       string            `json:"title,omitempty"`
	Description string            `json:"description,omitempty"`
	Type        []string          `json:"type,omitempty"`
	Enum        []string          `json:"enum,omitempty"`
	Pattern     string            `json:"pattern,omitempty"`
	Properties  map[string]schema `json:"properties,omitempty"`
	Patterns    map[string]schema `json:"patternProperties,omitempty"`
	Others      json.RawMessage   `json:"additionalProperties,omitempty"`
	Required    []string          `json:"required,omitempty"`
	Items       *schema           `json:"items,omitempty"`
	AnyOf       []schema          `json:"anyOf,omitempty"`
}

func typed(types ...string) schema   { return schema{Type: types} }
func anyOf(choices ...schema) schema { return schema{AnyOf: choices} }
func listOf(item schema) schema      { return schema{Type: []string{"array"}, Items: &item} }
func oneOrList(item schema) schema   { return anyOf(item, listOf(item)) }
func orEmpty(s schema) schema        { return anyOf(s, typed("null")) }
func mapOf(value schema) schema {
	others, _ := json.Marshal(value)
	return schema{Type: []string{"object"}, Others: others}
}

var (
	// The parsers accept any YAML scalar as a string, exactly as it is written.
	scalar      = typed("string", "number", "boolean")
	placeholder = schema{Type: []string{"string"}, Pattern: `\{\{\s*matrix\.`}
	wholeNumber = anyOf(typed("integer"), schema{Type: []string{"string"}, Pattern: `^-?[0-9]+$`}, placeholder)
	yesOrNo     = anyOf(typed("boolean"), schema{Enum: []string{"true", "false", "yes", "no"}}, placeholder)
	duration    = anyOf(schema{Type: []string{"string"}, Pattern: `^0$|[0-9] ?[a-zA-Zµ]`}, typed("number"), placeholder)
	variables   = orEmpty(mapOf(orEmpty(scalar)))
)

// spelling extends a field's JSON schema with the shorthand forms that the parser accepts. Its argument is the strict schema of the field's Go type.
type spelling func(strict schema) schema

func as(s schema) spelling { return func(schema) schema { return s } }

func orSingle(strict schema) schema { return anyOf(*strict.Items, strict) }

func orScalar(strict schema) schema { return anyOf(scalar, strict) }

func orNone(strict schema) schema { return anyOf(strict, schema{Enum: []string{"none"}}) }

func choice(values ...string) spelling { return as(anyOf(schema{Enum: values}, placeholder)) }

// generator makes the schema of one kind of file.
type generator struct {
	spellings map[string]spelling // by Type.field, or else by field
	meanings  map[string]string   // descriptions, keyed by "Type.field" or just "field"
}

func (g generator) of(t reflect.Type) schema {
	switch {
	case t.Kind() == reflect.Pointer:
		return g.of(t.Elem())
	case t == reflect.TypeFor[runs.Duration]():
		return duration
	case t.Kind() == reflect.String, reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return scalar
	case t.Kind() == reflect.Bool:
		return yesOrNo
	case t.Kind() == reflect.Int:
		return wholeNumber
	case t.Kind() == reflect.Slice:
		return listOf(g.of(t.Elem()))
	case t.Kind() == reflect.Map:
		return mapOf(g.of(t.Elem()))
	}
	s := schema{Type: []string{"object"}, Properties: map[string]schema{}, Others: json.RawMessage("false")}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(cmp.Or(f.Tag.Get("ron"), f.Tag.Get("json")), ",")
		if name != "" && name != "-" {
			s.Properties[name] = g.field(t.Name(), name, g.of(f.Type))
		}
	}
	return s
}

func (g generator) field(owner, name string, s schema) schema {
	for _, key := range []string{owner + "." + name, name} {
		if loosen, ok := g.spellings[key]; ok {
			s = loosen(s)
			break
		}
	}
	s.Description = g.meanings[owner+"."+name]
	return s
}

var (
	markdownLink = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
	fieldName    = regexp.MustCompile("`([a-z_.]+)(?:: true)?`")
)

// meanings reads field descriptions from a reference page, and adds them to the map "into". They come from the last column
// of the first table after the text in marker. The map "owners" gives the Go type for each field prefix, such as "health.".
func meanings(t *testing.T, into map[string]string, page, marker string, owners map[string]string) {
	_, rest, found := strings.Cut(prose(t, filepath.Join(root, "docs/reference", page)), marker)
	require.True(t, found, "%s lacks %q", page, marker)
	_, rest, _ = strings.Cut(rest, "--- |\n")
	table, _, _ := strings.Cut(rest, "\n\n")
	for row := range strings.Lines(table) {
		cells := strings.Split(strings.Trim(row, "| \n"), " | ")
		for _, m := range fieldName.FindAllStringSubmatch(cells[0], -1) {
			at := strings.LastIndex(m[1], ".") + 1
			into[owners[m[1][:at]]+"."+m[1][at:]] = markdownLink.ReplaceAllString(strings.TrimPrefix(cells[len(cells)-1], "| "), "$1")
		}
	}
}

func document(title string, s schema, required ...string) schema {
	s.Dialect, s.Title, s.Required = "http://json-schema.org/draft-07/schema#", title, required
	s.Patterns = map[string]schema{"^x-": {}}
	return s
}

func buildSchema(t *testing.T) schema {
	g := generator{meanings: map[string]string{}}
	for marker, owner := range map[string]string{"a run": "RunSpec", "a job": "JobSpec", "a step": "Step", "an output": "Output", "a service": "Service"} {
		meanings(t, g.meanings, "runs.md", "| Field of "+marker, map[string]string{"": owner})
	}
	meanings(t, g.meanings, "builds.md", "## The build file", map[string]string{"": "File", "on.": "Triggers"})
	events := schema{Enum: []string{"push", "pull_request"}}
	jobVariables := anyOf(variables, listOf(schema{Type: []string{"string"}, Pattern: "="}))
	g.spellings = map[string]spelling{
		"needs": orSingle, "after": orSingle, "labels": orSingle, "secrets": orSingle, "cache": orSingle, "branches": orSingle, "tags": orSingle,
		"paths": orSingle, "files": orSingle, "release": orSingle, "schedule": orSingle, "push": orEmpty, "pull_request": orEmpty,
		"env":          as(jobVariables),
		"events":       as(oneOrList(schema{Enum: []string{"push", "tag", "pull_request", "schedule", "manual"}})),
		"JobSpec.when": choice("success", "failure", "always", "on_success", "on_failure"),
		"Output.when":  choice("success", "always"),
		"steps":        func(s schema) schema { return listOf(orScalar(*s.Items)) },
		"on":           func(s schema) schema { return anyOf(s, events, listOf(events)) },
		"concurrency": func(s schema) schema {
			s.Properties["cancel-in-progress"] = s.Properties["cancel"]
			return orScalar(s)
		},
		"jobs": func(s schema) schema {
			job := *s.Items
			job.Properties["only"] = g.field("File", "only", g.of(reflect.TypeFor[builds.Filter]()))
			matrix := mapOf(oneOrList(orEmpty(scalar)))
			entries := orEmpty(oneOrList(mapOf(orEmpty(scalar))))
			matrix.Properties = map[string]schema{"include": entries, "exclude": entries}
			job.Properties["matrix"] = g.field("JobSpec", "matrix", matrix)
			return anyOf(mapOf(job), listOf(job))
		},
	}
	s := g.of(reflect.TypeFor[runs.RunSpec]())
	maps.Copy(s.Properties, g.of(reflect.TypeFor[builds.File]()).Properties)
	s.Properties["env"] = g.field("RunSpec", "env", variables)
	return document("Forgeyard build file", s, "jobs")
}

// orCommand extends a map's schema, so that each entry may also be just a command string, or empty.
func orCommand(strict schema) schema {
	var entry schema
	_ = json.Unmarshal(strict.Others, &entry) // The error is ignored, because mapOf has written this JSON.
	return mapOf(anyOf(entry, scalar, listOf(scalar), typed("null")))
}

// serviceGenerator returns the schema generator for service.yaml and for environment files, which share a parser.
func serviceGenerator(t *testing.T) generator {
	kinds := schema{Enum: []string{string(services.BackupPostgres), string(services.BackupRedis)}}
	g := generator{meanings: map[string]string{}, spellings: map[string]spelling{
		"run": orScalar, "before": orScalar, "activate": orScalar, "deactivate": orScalar, "check": orScalar, "health": orScalar,
		"secrets": orSingle, "writable": orSingle, "domains": orSingle, "static": orScalar, "env": as(variables),
		"args": orScalar, "volumes": as(anyOf(scalar, listOf(anyOf(scalar, mapOf(scalar))), mapOf(scalar))), "protocol": as(schema{Enum: []string{"http", "h2c", "tcp"}}),
		"processes": orCommand, "tasks": orCommand, "dump": orScalar, "load": orScalar,
		"routes": orNone, "single_page_except": orSingle,
		"backup_first": orNone, "Settings.access": orNone, "Settings.backup": orNone, "Backup.drill": orNone,
		"Service.backup": func(s schema) schema { return anyOf(s, kinds) }, "BackupSteps.kind": as(kinds),
		"hosts":  as(anyOf(scalar, listOf(scalar), mapOf(scalar))),
		"signal": as(schema{Enum: []string{"all", "main"}}),
		"tls":    as(schema{Enum: []string{"auto", "own", "none"}}),
		"switch": as(schema{Enum: []string{"beside", "stop-first"}}),
	}}
	meanings(t, g.meanings, "services.md", "## Processes", map[string]string{"": "Process"})
	meanings(t, g.meanings, "services.md", "## Tasks", map[string]string{"": "Task"})
	meanings(t, g.meanings, "services.md", "## service.yaml", map[string]string{"": "Service", "health.": "Health", "limits.": "Limits", "proxy.": "Proxy"})
	meanings(t, g.meanings, "services.md", "## The environment", map[string]string{"": "Settings", "rollout.": "Policy"})
	return g
}

func serviceSchema(t *testing.T) schema {
	return document("Forgeyard service.yaml", serviceGenerator(t).of(reflect.TypeFor[services.Service]()))
}

func environmentSchema(t *testing.T) schema {
	return document("Forgeyard environment", serviceGenerator(t).of(reflect.TypeFor[services.Settings]()), "name", "hosts")
}

func schemaPath(name string) string {
	return filepath.Join(root, "docs/reference/schemas", name+".json")
}

func TestGeneratedJSONSchemasAreUpToDate(t *testing.T) {
	for name, generate := range map[string]func(*testing.T) schema{"build": buildSchema, "service": serviceSchema, "environment": environmentSchema} {
		text, err := json.MarshalIndent(generate(t), "", " ")
		require.NoError(t, err)
		text = append(text, '\n')
		if os.Getenv("UPDATE_GOLDEN") != "" {
			require.NoError(t, os.WriteFile(schemaPath(name), text, 0o644))
		}
		stored, err := os.ReadFile(schemaPath(name))
		require.NoError(t, err)
		require.True(t, string(text) == string(stored), "%s is out of date; run: make reference", schemaPath(name))
	}
}
