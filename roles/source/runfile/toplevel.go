// This file handles the top level of a run file. It passes the top-level variables to all jobs, and explains unknown fields.

package runfile

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
)

// shareEnv gives every job the file's own env. A job's variable of the same name wins.
func shareEnv(run *ron.Value) error {
	for _, shared := range take(run, "env") {
		loosenEnv(&shared.Value)
		if yamlfile.IsNull(shared.Value) {
			continue
		} else if shared.Value.Kind != ron.Map {
			return shared.Value.Errorf("env: write it like env: {NODE_ENV: test}")
		}
		jobs, _ := yamlfile.FieldOf(*run, "jobs")
		for i := range jobs.Items {
			job := &jobs.Items[i]
			own, given := yamlfile.FieldOf(*job, "env")
			if given && own.Kind != ron.Map && !yamlfile.IsNull(own) {
				continue // Skip it here, because the decoder reports what is wrong with it.
			}
			merged, replaced := shared.Value, map[string]bool{}
			for _, f := range own.Fields {
				replaced[yamlfile.Key(f)] = true
			}
			for _, f := range merged.Fields {
				if err := f.Key.Spend(1, len(yamlfile.Key(f))+len(f.Value.Text)); err != nil {
					return err
				}
			}
			merged.Fields = append(slices.DeleteFunc(slices.Clone(merged.Fields), func(f ron.Field) bool {
				return replaced[yamlfile.Key(f)]
			}), own.Fields...)
			take(job, "env")
			job.Fields = append(job.Fields, yamlfile.Field("env", merged))
		}
	}
	return nil
}

// checkTopLevel rejects unknown top-level fields, with an error that lists all valid ones. The decoder
// would reject them too, but its error would list only a run's fields, and omit those of a build file.
func checkTopLevel(run ron.Value) error {
	known := []string{"name", "on", "env", "jobs", "release", "git", "concurrency", "queue", "source"}
	for _, f := range run.Fields {
		if slices.Contains(known, yamlfile.Key(f)) {
			continue
		}
		if meant := ron.Suggest(yamlfile.Key(f), known); meant != "" {
			return f.Key.Errorf("unknown field `%.40s`; did you mean `%s`?", yamlfile.Key(f), meant)
		}
		return f.Key.Errorf("unknown field `%.40s`; the valid fields are %s", yamlfile.Key(f), strings.Join(known, ", "))
	}
	return nil
}
