// Package runfile reads a run file in YAML, JSON or RON, as people write it.
package runfile

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// MaxSize bounds a run file, in bytes.
const MaxSize = ron.MaxSize

// File is a valid run, and what its author should be told about it.
type File struct {
	Spec  runner.RunSpec
	Build model.File // the run with the fields that only builds use
	Notes []string
}

// Read reads a run file; path is "-" for standard input. Errors name the file and, where there is one, the line.
func Read(path string, r io.Reader) (File, error) {
	src, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if err != nil {
		return File{}, fmt.Errorf("the run's file cannot be read: %w", err)
	}
	if len(src) > MaxSize {
		return File{}, fmt.Errorf("%s: a run file has at most 1 MiB (%d bytes); move long scripts into the source", path, MaxSize)
	}
	text := userinput.Text(src)
	if !isYAML(path, text) {
		v, err := ron.Parse(path, src)
		if err != nil {
			return File{}, err
		}
		return decode(path, v)
	}
	v, err := parseYAML(path, text, document{"run", "a run needs jobs"})
	if err != nil {
		return File{}, err
	}
	f, err := decode(path, v)
	if located := (*ron.Error)(nil); errors.As(err, &located) {
		err = errors.New(located.Summary()) // the values have places, but no source text to quote
	}
	return f, err
}

var startsAsRON = regexp.MustCompile(`^\s*([({]|//|/\*|#!\[|\w+\s*\()`)

func isYAML(path string, text []byte) bool {
	switch strings.ToLower(filepath.Ext(path)) {
	case ".yaml", ".yml":
		return true
	case ".ron", ".json":
		return false
	}
	return !startsAsRON.Match(text)
}

func decode(path string, v ron.Value) (f File, err error) {
	if err := loosen(&v); err != nil {
		return f, err
	}
	build := takeBuildFields(&v)
	places, err := ron.Decode(v, &f.Spec)
	if err != nil {
		return f, err
	}
	if f.Spec.Name == "" {
		f.Spec.Name = nameOf(path)
	}
	if err := f.Spec.Validate(); err != nil {
		return f, locate(err, path, places)
	}
	for i, j := range f.Spec.Jobs {
		if _, given := places[fmt.Sprintf("jobs[%d].timeout", i)]; given && j.Timeout == 0 {
			f.Notes = append(f.Notes, ZeroTimeout("job "+j.Name))
		}
	}
	return f, build.decode(path, &f)
}

// ZeroTimeout tells somebody who set a timeout of 0 what that means.
func ZeroTimeout(where string) string {
	return fmt.Sprintf("%s: a timeout of 0 means the default of %dh, not unlimited; the longest is %dh", where, runner.DefaultTimeout/time.Hour, runner.MaxTimeout/time.Hour)
}

// nameOf names a run after its file.
func nameOf(path string) string {
	name := strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
	if name = strings.ToValidUTF8(name[:min(len(name), runner.MaxName)], ""); name == "" || path == "-" {
		return "run"
	}
	return name
}

// locate points a validation error at the field that it begins with, or at what encloses a missing field.
func locate(err error, path string, places ron.Places) error {
	field, _, _ := strings.Cut(err.Error(), ":")
	for field != "" {
		if v, ok := places[field]; ok {
			var located *ron.Error
			if errors.As(v.Errorf("%v", err), &located) {
				return errors.New(located.Summary()) // without the source line, which may hold a pasted secret
			}
		}
		field = field[:max(0, strings.LastIndexAny(field, ".["))]
	}
	return fmt.Errorf("%s: %w", path, err)
}

// loosen rewrites, in place, the spellings that have only one possible meaning.
func loosen(run *ron.Value) error {
	run.Fields = slices.DeleteFunc(run.Fields, func(f ron.Field) bool { return strings.HasPrefix(key(f), "x-") }) // room for YAML anchors
	for i := range run.Fields {
		if key(run.Fields[i]) != "jobs" {
			continue
		}
		jobs := &run.Fields[i].Value
		listByName(jobs)
		for _, job := range jobs.Items {
			for k, f := range job.Fields {
				if err := loosenJobField(key(f), &job.Fields[k].Value); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

var (
	bareNumber  = regexp.MustCompile(`^[0-9][0-9_.]*$`)
	wholeNumber = regexp.MustCompile(`^[-+]?[0-9]+(\.0)?$`)
)

func loosenJobField(name string, v *ron.Value) error {
	switch name {
	case "timeout":
		if asText(v); v.Text != "0" && bareNumber.MatchString(v.Text) {
			return v.Errorf("timeout: a duration needs a unit: write %q or %q", v.Text+"s", v.Text+"m")
		}
	case "priority", "attempt_limit", "retries":
		if wholeNumber.MatchString(v.Text) {
			v.Kind, v.Text = ron.Number, strings.TrimSuffix(v.Text, ".0")
		}
	case "env":
		for i := range v.Fields {
			asText(&v.Fields[i].Value)
		}
	case "argv":
		if v.Kind == ron.String {
			return v.Errorf("argv is a list of a program and its arguments; for a command line write run instead")
		}
		for i := range v.Items {
			asText(&v.Items[i])
		}
	case "needs", "labels", "secrets":
		if v.Kind == ron.String {
			v.Kind, v.Items = ron.List, []ron.Value{*v}
		}
	case "steps":
		for i := range v.Items {
			step := &v.Items[i]
			if step.Kind == ron.String {
				step.Kind, step.Fields = ron.Map, []ron.Field{field("run", *step)}
			}
			for k, f := range step.Fields {
				if err := loosenJobField(key(f), &step.Fields[k].Value); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// listByName turns {build: {…}} into [{name: "build", …}].
func listByName(v *ron.Value) {
	if v.Kind != ron.Map {
		return
	}
	for _, f := range v.Fields {
		f.Value.Fields = append([]ron.Field{field("name", f.Key)}, f.Value.Fields...)
		v.Items = append(v.Items, f.Value)
	}
	v.Kind, v.Fields = ron.List, nil
}

// asText takes a number or boolean as it was spelt, so 1.10 stays 1.10.
func asText(v *ron.Value) {
	if v.Kind == ron.Number || v.Kind == ron.Bool {
		v.Kind = ron.String
	}
}

func key(f ron.Field) string {
	if f.Key.Kind == ron.Variant {
		return f.Key.Name
	}
	return f.Key.Text
}

// field makes an entry whose key has the place of its value.
func field(name string, v ron.Value) ron.Field {
	k := v
	k.Kind, k.Text = ron.String, name
	return ron.Field{Key: k, Value: v}
}
