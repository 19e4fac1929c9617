// This file decodes the fields that a build file adds to a run file: on, release, git, and a job's `only`.

package runfile

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// ReadBuild reads a build file. Errors name the file and, where there is one, the line.
func ReadBuild(path string, r io.Reader) (model.File, error) {
	f, err := Read(path, r)
	return f.Build, err
}

// buildFields holds the fields that only a build file has. They are removed from the document, so that the rest decodes as a run file.
type buildFields struct {
	top  ron.Value
	only map[int]ron.Value // each job's `only` field, by the job's index
}

// takeBuildFields removes the fields that only builds use (on, release, git and only) from run, and
// returns them. Call loosen first, which turns the jobs into a list.
func takeBuildFields(run *ron.Value) buildFields {
	b := buildFields{top: *run, only: map[int]ron.Value{}}
	b.top.Fields = take(run, "on", "release", "git")
	for _, f := range run.Fields {
		for i := range f.Value.Items {
			if yamlfile.Key(f) != "jobs" {
				break
			}
			for _, only := range take(&f.Value.Items[i], "only") {
				b.only[i] = only.Value
			}
		}
	}
	return b
}

// take removes the named fields from v and returns them.
func take(v *ron.Value, names ...string) (taken []ron.Field) {
	v.Fields = slices.DeleteFunc(slices.Clone(v.Fields), func(f ron.Field) bool {
		if slices.Contains(names, yamlfile.Key(f)) {
			taken = append(taken, f)
		}
		return slices.Contains(names, yamlfile.Key(f))
	})
	return taken
}

// decode fills in f.Build from the fields in b and from f.Spec, which must already be valid.
func (b buildFields) decode(path string, f *File, made matrices) error {
	loosenBuild("", &b.top)
	f.Build = model.File{Run: f.Spec, Only: map[string]model.Filter{}}
	places, err := ron.Decode(b.top, &f.Build)
	if err != nil {
		return err
	}
	for _, i := range slices.Sorted(maps.Keys(b.only)) {
		v, only := b.only[i], model.Filter{}
		loosenBuild("only", &v)
		if v.Kind == ron.String || v.Kind == ron.List {
			return v.Errorf("only: name the kind of filter, like only: {branches: [main]}; the others are events, tags and paths")
		}
		own, err := ron.Decode(v, &only)
		if err != nil {
			return err
		}
		for field, at := range own {
			places[fmt.Sprintf("jobs[%d].only.%s", i, field)] = at
		}
		f.Build.Only[f.Spec.Jobs[i].Name] = only
	}
	for i, r := range f.Build.Release {
		f.Build.Release[i].Files = nil
		for _, file := range r.Files {
			job, output := model.SplitOutput(file)
			for _, member := range made.members([]string{job}) {
				if err := b.top.Spend(1, len(member)+len(output)); err != nil {
					return err
				}
				f.Build.Release[i].Files = append(f.Build.Release[i].Files, strings.TrimPrefix(member+"/"+output, "/"))
			}
		}
	}
	if err := f.Build.Validate(); err != nil {
		return yamlfile.Locate(err, path, places)
	}
	return nil
}

// loosenBuild expands shorthand, such as `on: push`, in the named field of a build file. It modifies v in place, and leaves ambiguous forms alone.
func loosenBuild(name string, v *ron.Value) {
	null, single := yamlfile.IsNull(*v), *v
	switch {
	case name == "on" && v.Kind == ron.String: // This is the shorthand `on: push`.
		v.Kind, v.Items = ron.List, []ron.Value{single}
		loosenBuild(name, v)
	case name == "on" && v.Kind == ron.List: // This is the shorthand `on: [push, pull_request]`.
		for _, event := range v.Items {
			all := event
			all.Kind, all.Text = ron.Map, ""
			v.Fields = append(v.Fields, ron.Field{Key: event, Value: all})
		}
		v.Kind, v.Items = ron.Map, nil
	case null && (name == "push" || name == "pull_request"):
		v.Kind, v.Name = ron.Map, ""
	case name == "git":
		yamlfile.AsBool(v)
	case v.Kind == ron.String && slices.Contains([]string{"branches", "tags", "paths", "events", "files"}, name),
		v.Kind == ron.Map && (name == "release" || name == "schedule"):
		v.Kind, v.Fields, v.Items = ron.List, nil, []ron.Value{single}
	}
	for i := range v.Items {
		if item := &v.Items[i]; name == "schedule" && item.Kind == ron.Map &&
			!slices.ContainsFunc(item.Fields, func(f ron.Field) bool { return yamlfile.Key(f) == "name" }) {
			unnamed := *item
			unnamed.Kind, unnamed.Fields, unnamed.Text = ron.String, nil, fmt.Sprintf("schedule-%d", i+1)
			item.Fields = append(item.Fields, yamlfile.Field("name", unnamed))
		}
		loosenBuild("", &v.Items[i])
	}
	for i, f := range v.Fields {
		loosenBuild(yamlfile.Key(f), &v.Fields[i].Value)
	}
}
