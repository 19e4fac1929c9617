// This file rewrites the shorthand and lenient spellings of a run file into the form that the decoder accepts.

package runfile

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
)

// loosen rewrites unambiguous shorthand forms in a run file into their full form, in place, and expands matrices.
func loosen(run *ron.Value) (made matrices, err error) {
	// Drop the fields whose names start with "x-". They exist only to define YAML anchors.
	run.Fields = slices.DeleteFunc(run.Fields, func(f ron.Field) bool { return strings.HasPrefix(yamlfile.Key(f), "x-") })
	for i, f := range run.Fields {
		switch v := &run.Fields[i].Value; yamlfile.Key(f) {
		case "concurrency":
			loosenConcurrency(v)
		case "jobs":
			listByName(v)
			if made, err = expandMatrices(v); err != nil {
				return nil, err
			}
			for _, job := range v.Items {
				for k, f := range job.Fields {
					if err := loosenJobField(yamlfile.Key(f), &job.Fields[k].Value); err != nil {
						return nil, err
					}
				}
			}
		}
	}
	return made, nil
}

func loosenConcurrency(v *ron.Value) {
	if v.Kind == ron.String {
		v.Kind, v.Fields = ron.Map, []ron.Field{yamlfile.Field("group", *v)}
	}
	for i, f := range v.Fields {
		if yamlfile.Key(f) == "cancel" || yamlfile.Key(f) == "cancel-in-progress" { // Also accept GitHub Actions' spelling, cancel-in-progress.
			v.Fields[i].Key = yamlfile.Like(f.Key, ron.String, "cancel")
			yamlfile.AsBool(&v.Fields[i].Value)
		}
	}
}

// loosenEnv normalizes an env field. It keeps each value as the text that was written, treats a missing value as empty,
// and converts a list of NAME=VALUE to a map.
func loosenEnv(v *ron.Value) {
	if v.Kind == ron.List && !slices.ContainsFunc(v.Items, func(item ron.Value) bool { return !strings.Contains(item.Text, "=") }) {
		for _, item := range v.Items {
			name, value, _ := strings.Cut(item.Text, "=")
			v.Fields = append(v.Fields, yamlfile.Field(name, yamlfile.Like(item, ron.String, value)))
		}
		v.Kind, v.Items = ron.Map, nil
	}
	for i, f := range v.Fields {
		yamlfile.AsText(&v.Fields[i].Value)
		if yamlfile.IsNull(f.Value) {
			v.Fields[i].Value = yamlfile.Like(f.Value, ron.String, "")
		}
	}
}

// checkStep returns an error for a command that YAML has parsed as a list or a mapping instead of a string.
func checkStep(step ron.Value) error {
	switch {
	case step.Kind == ron.List:
		return step.Errorf("steps: YAML reads a step that starts with [ as a list; %s", yamlfile.QuoteAdvice)
	case len(step.Fields) > 0 && strings.ContainsAny(yamlfile.Key(step.Fields[0]), " \t"):
		return step.Errorf(`steps: YAML reads a step that contains ": " or starts with { as a mapping; %s`, yamlfile.QuoteAdvice)
	}
	return nil
}

func loosenJobField(name string, v *ron.Value) error {
	switch name {
	case "timeout":
		yamlfile.AsText(v)
		if v.Text != "0" && yamlfile.BareNumber.MatchString(v.Text) {
			return v.Errorf("timeout: a duration needs a unit: write %q or %q", v.Text+"s", v.Text+"m")
		}
	case "priority", "attempt_limit", "retries", "port":
		if yamlfile.WholeNumber.MatchString(v.Text) {
			v.Kind, v.Text = ron.Number, strings.TrimSuffix(v.Text, ".0")
		}
	case "env":
		loosenEnv(v)
	case "allow_failure":
		yamlfile.AsBool(v)
		if v.Kind == ron.String && v.Text == "" { // The value came from a matrix key that this job does not have.
			*v = yamlfile.Like(*v, ron.Bool, "false")
		}
	case "outputs":
		for _, output := range v.Items {
			for i, f := range output.Fields {
				if yamlfile.Key(f) == "image" {
					yamlfile.AsBool(&output.Fields[i].Value)
				}
			}
		}
	case "when":
		if v.Kind == ron.Map || v.Kind == ron.List {
			return v.Errorf("when: write success, failure or always; to limit a job to branches or events, use the key `only`")
		}
		v.Text = strings.TrimPrefix(v.Text, "on_") // Also accept GitLab's spelling, such as on_failure.
	case "argv":
		if v.Kind == ron.String {
			return v.Errorf("argv must be a list of a program and its arguments; for a command line, use run instead")
		}
		for i := range v.Items {
			yamlfile.AsText(&v.Items[i])
		}
	case "needs", "after", "labels", "secrets", "cache":
		if v.Kind == ron.String {
			v.Kind, v.Items = ron.List, []ron.Value{*v}
		}
	case "services":
		if v.Kind != ron.Map {
			return v.Errorf("services: write it like services: {db: {image: postgres:17, port: 5432}}")
		}
		for _, service := range v.Fields {
			for k, f := range service.Value.Fields {
				if err := loosenJobField(yamlfile.Key(f), &service.Value.Fields[k].Value); err != nil {
					return err
				}
			}
		}
	case "steps":
		if v.Kind == ron.String {
			return v.Errorf("steps: begin each step with \"- \"; for a single script, use `run` instead")
		}
		for i := range v.Items {
			step := &v.Items[i]
			if err := checkStep(*step); err != nil {
				return err
			}
			if step.Kind == ron.String {
				step.Kind, step.Fields = ron.Map, []ron.Field{yamlfile.Field("run", *step)}
			}
			for k, f := range step.Fields {
				if err := loosenJobField(yamlfile.Key(f), &step.Fields[k].Value); err != nil {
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
		f.Value.Fields = append([]ron.Field{yamlfile.Field("name", f.Key)}, f.Value.Fields...)
		v.Items = append(v.Items, f.Value)
	}
	v.Kind, v.Fields = ron.List, nil
}
