// This file expands a matrix, so that one job of the file becomes one job for each combination of values. Daemons see only the result.

package runfile

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/internal/yamlfile"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// maxCombinations bounds one matrix, as GitHub Actions does.
const maxCombinations = 256

type setting struct{ key, value string }

// combination holds the matrix values of one job. Its field `named` is the number of leading values that appear in the job's name.
type combination struct {
	settings []setting
	named    int
}

func (c combination) lookup(key string) (value string, at int) {
	if at = slices.IndexFunc(c.settings, func(s setting) bool { return s.key == key }); at < 0 {
		return "", at
	}
	return c.settings[at].value, at
}

func (c combination) jobName(base string) string {
	var values []string
	for _, s := range c.settings[:c.named] {
		values = append(values, s.value)
	}
	return base + " (" + strings.Join(values, ", ") + ")"
}

// matrices maps the name of each matrix to the names of the jobs that it expands to.
type matrices map[string][]string

// referenceCost is what a copied name or setting is charged to the file's budget, in bytes.
const referenceCost = 16

// expandMatrices replaces each matrix job in the list by its expanded jobs, in place.
func expandMatrices(jobs *ron.Value) (matrices, error) {
	m, plain := matrices{}, map[string]bool{}
	var all []ron.Value
	for _, job := range jobs.Items {
		matrix := take(&job, "matrix")
		name, _ := yamlfile.FieldOf(job, "name")
		if len(matrix) == 0 || name.Text == "" {
			all, plain[name.Text] = append(all, job), true
			continue
		}
		made, err := m.expand(job, name.Text, matrix[0].Value)
		if err != nil {
			return nil, err
		}
		all = append(all, made...)
	}
	for name := range m {
		if plain[name] {
			return nil, jobs.Errorf("jobs: %q is the name of a matrix and of another job", name)
		}
	}
	jobs.Items = all
	return m, nil
}

func (m matrices) expand(job ron.Value, name string, matrix ron.Value) (jobs []ron.Value, err error) {
	combinations, err := combinationsOf(matrix)
	if err != nil {
		return nil, err
	}
	if placeholder.MatchString(name) {
		return nil, matrix.Errorf("matrix: write the job's name without placeholders; " +
			"the matrix values are appended to each job's name, like \"test (linux, 1.26)\"")
	}
	keys := map[string]bool{}
	for _, c := range combinations {
		for _, s := range c.settings {
			keys[s.key] = true
		}
	}
	for _, c := range combinations {
		made, err := substitute(job, c, keys)
		if err != nil {
			return nil, err
		}
		// Each setting becomes a variable of the job, and may be a part of its name.
		for _, s := range c.settings {
			if err := matrix.Spend(1, len(s.key)+len(s.value)); err != nil {
				return nil, err
			}
		}
		full := c.jobName(name)
		if slices.Contains(m[name], full) {
			return nil, matrix.Errorf("matrix: two combinations give the same job name, %q", full)
		}
		for i, f := range made.Fields {
			if yamlfile.Key(f) == "name" {
				made.Fields[i].Value.Text = full
			}
		}
		addVariables(&made, c)
		jobs, m[name] = append(jobs, made), append(m[name], full)
	}
	return jobs, nil
}

// placeholder matches a matrix placeholder in the syntax of GitHub Actions or Buildkite.
var placeholder = regexp.MustCompile(`\$?\{\{\s*matrix\.([\w-]+)\s*\}\}`)

// substitute returns a copy of v with each placeholder replaced by its value in the matrix combination
// c. A matrix key that c lacks is replaced by "".
func substitute(v ron.Value, c combination, keys map[string]bool) (_ ron.Value, err error) {
	if err := v.Spend(1, len(v.Text)); err != nil {
		return v, err
	}
	if strings.Contains(v.Text, "{{") {
		v.Text = placeholder.ReplaceAllStringFunc(v.Text, func(text string) string {
			if err != nil {
				return ""
			}
			name := strings.TrimPrefix(strings.TrimSpace(strings.Trim(text, "${}")), "matrix.")
			value, _ := c.lookup(name)
			if err = v.Spend(0, len(value)); !keys[name] {
				known := strings.Join(slices.Sorted(maps.Keys(keys)), ", ")
				err = v.Errorf("the matrix has no key %.40q; it has %s", name, known)
			}
			return value
		})
	}
	v.Items, v.Fields = slices.Clone(v.Items), slices.Clone(v.Fields)
	for i := 0; i < len(v.Items) && err == nil; i++ {
		v.Items[i], err = substitute(v.Items[i], c, keys)
	}
	for i := 0; i < len(v.Fields) && err == nil; i++ {
		if err = v.Spend(1, len(yamlfile.Key(v.Fields[i]))); err == nil {
			v.Fields[i].Value, err = substitute(v.Fields[i].Value, c, keys)
		}
	}
	return v, err
}

// addVariables passes each matrix value to a job as the variable MATRIX_KEY, unless the job sets that variable itself.
func addVariables(job *ron.Value, c combination) {
	at := slices.IndexFunc(job.Fields, func(f ron.Field) bool { return yamlfile.Key(f) == "env" })
	if at < 0 {
		at, job.Fields = len(job.Fields), append(job.Fields, yamlfile.Field("env", yamlfile.Like(*job, ron.Map, "")))
	}
	env := &job.Fields[at].Value
	loosenEnv(env)
	if yamlfile.IsNull(*env) {
		*env = yamlfile.Like(*env, ron.Map, "")
	}
	for _, s := range c.settings {
		name := "MATRIX_" + strings.ToUpper(strings.ReplaceAll(s.key, "-", "_"))
		if _, set := yamlfile.FieldOf(*env, name); !set {
			env.Fields = append(env.Fields, yamlfile.Field(name, yamlfile.Like(*env, ron.String, s.value)))
		}
	}
}

// combinationsOf applies exclude and then include, by the rules of GitHub Actions.
func combinationsOf(matrix ron.Value) ([]combination, error) {
	if matrix.Kind != ron.Map && matrix.Kind != ron.Struct {
		return nil, matrix.Errorf("matrix: give each list a key, like matrix: {go: [1.25, 1.26]}")
	}
	includes, err := entriesOf(take(&matrix, "include"))
	if err != nil {
		return nil, err
	}
	excluded := take(&matrix, "exclude")
	excludes, err := entriesOf(excluded)
	if err != nil {
		return nil, err
	}
	all, err := product(matrix)
	if err != nil {
		return nil, err
	}
	for _, entry := range excludes {
		matches := func(c combination) bool {
			return !slices.ContainsFunc(entry, func(s setting) bool { return !slices.Contains(c.settings, s) })
		}
		for _, s := range entry {
			if _, known := yamlfile.FieldOf(matrix, s.key); !known {
				return nil, excluded[0].Value.Errorf("matrix.exclude: the matrix has no key %.40q", s.key)
			}
		}
		if err := matrix.Spend(0, len(all)*len(entry)); err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, matches)
	}
	original := len(all)
	for _, entry := range includes {
		if !extend(all[:original], entry) {
			all = append(all, combination{entry, len(entry)})
		}
		if err := matrix.Spend(0, original*len(entry)*referenceCost); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(all, func(c combination) bool { return len(c.settings) > model.MaxVariables }) {
			return nil, matrix.Errorf("matrix.include: a job may have at most %d variables", model.MaxVariables)
		}
	}
	if len(all) == 0 || len(all) > maxCombinations {
		return nil, matrix.Errorf("matrix: the combinations give %d jobs, but must give 1 to %d", len(all), maxCombinations)
	}
	return all, nil
}

// extend adds the settings of a matrix's `include` entry to each compatible combination, and reports
// whether there was one. A combination is compatible if the entry contradicts none of its original values.
func extend(combinations []combination, entry []setting) (extended bool) {
	for i := range combinations {
		c := &combinations[i]
		if slices.ContainsFunc(entry, func(s setting) bool { value, at := c.lookup(s.key); return at >= 0 && at < c.named && value != s.value }) {
			continue
		}
		extended = true
		for _, s := range entry {
			if _, at := c.lookup(s.key); at >= 0 {
				c.settings[at] = s
			} else {
				c.settings = append(c.settings, s)
			}
		}
	}
	return extended
}

// maxSettings is the maximum number of keys in a job matrix, and in each of its entries.
const maxSettings = 32

func product(axes ron.Value) ([]combination, error) {
	if len(axes.Fields) == 0 {
		return nil, nil
	}
	all := []combination{{}}
	for _, axis := range axes.Fields {
		values := axis.Value.Items
		if axis.Value.Kind != ron.List {
			values = []ron.Value{axis.Value}
		}
		// Allow more than maxCombinations at this stage, because `exclude` may still remove many of them.
		if len(values) == 0 || len(all)*len(values) > 16*maxCombinations || len(axes.Fields) > maxSettings {
			return nil, axis.Value.Errorf("matrix.%s: a matrix must have 1 to %d combinations of up to %d keys",
				yamlfile.Key(axis), maxCombinations, maxSettings)
		}
		if err := axes.Spend(0, len(all)*len(values)*(all[0].named+1)*referenceCost); err != nil {
			return nil, err
		}
		var next []combination
		for _, c := range all {
			for _, v := range values {
				s, err := settingOf(ron.Field{Key: axis.Key, Value: v})
				if err != nil {
					return nil, err
				}
				next = append(next, combination{slices.Concat(c.settings, []setting{s}), c.named + 1})
			}
		}
		all = next
	}
	return all, nil
}

// entriesOf reads a matrix's `include` or `exclude` list, if present.
func entriesOf(given []ron.Field) (entries [][]setting, err error) {
	for _, f := range given {
		items := f.Value.Items
		if f.Value.Kind != ron.List && !yamlfile.IsNull(f.Value) {
			items = []ron.Value{f.Value}
		}
		for _, item := range items {
			if len(item.Fields) == 0 || len(item.Fields) > maxSettings || len(items) > maxCombinations {
				return nil, item.Errorf("matrix.%s: write up to %d entries like {os: linux, go: 1.26}", yamlfile.Key(f), maxCombinations)
			}
			entry := make([]setting, len(item.Fields))
			for i, f := range item.Fields {
				if entry[i], err = settingOf(f); err != nil {
					return nil, err
				}
			}
			entries = append(entries, entry)
		}
	}
	return entries, nil
}

var matrixKey = lazyregexp.New(`^[\w-]{1,64}$`)

func settingOf(f ron.Field) (setting, error) {
	yamlfile.AsText(&f.Value)
	if f.Value.Kind != ron.String && !yamlfile.IsNull(f.Value) || !matrixKey.MatchString(yamlfile.Key(f)) {
		return setting{}, f.Value.Errorf(
			"matrix: %.40q needs a key of letters and digits, and plain values; for values that belong together, use `include`", yamlfile.Key(f))
	}
	return setting{yamlfile.Key(f), f.Value.Text}, nil
}

// resolve replaces each dependency on a matrix by dependencies on its expanded jobs. It returns notes for the file's author.
func (m matrices) resolve(file ron.Value, jobs []model.JobSpec) (notes []string, err error) {
	outputs := map[string][]model.Output{}
	for _, j := range jobs {
		outputs[j.Name] = j.Expanded().Outputs
	}
	shared := map[string]string{}
	for name, members := range m {
		shared[name] = sharedPath(members, outputs)
	}
	for i := range jobs {
		j := &jobs[i]
		for _, name := range slices.Concat(j.After, j.Needs) {
			if err := file.Spend(0, len(m[name])*referenceCost); err != nil {
				return nil, err
			}
		}
		var needs []string
		j.After = m.members(j.After)
		for _, need := range j.Needs {
			members, isMatrix := m[need]
			switch path := shared[need]; {
			case !isMatrix:
				needs = append(needs, need)
			case path == "":
				needs = append(needs, members...)
			default:
				j.After = append(j.After, members...)
				note := fmt.Sprintf("the jobs of %.128s all leave an output at %.512s, "+
					"so jobs that need them do not get their outputs; "+
					"put ${{ matrix.KEY }} into the path, or use the key `after`", need, path)
				if !slices.Contains(notes, note) {
					notes = append(notes, note)
				}
			}
		}
		if len(needs) > model.MaxNeeds && len(j.Needs) <= model.MaxNeeds { // The limit on needs applies only to dependencies that pass on outputs.
			needs = slices.DeleteFunc(needs, func(need string) bool {
				if len(outputs[need]) == 0 {
					j.After = append(j.After, need)
				}
				return len(outputs[need]) == 0
			})
		}
		j.Needs = needs
	}
	return notes, nil
}

// members replaces the name of each matrix job with the names of its expanded jobs.
func (m matrices) members(names []string) (all []string) {
	for _, name := range names {
		if members, isMatrix := m[name]; isMatrix {
			all = append(all, members...)
		} else {
			all = append(all, name)
		}
	}
	return all
}

// sharedPath returns an output path that two of the jobs have in common, or "" if there is none.
func sharedPath(jobs []string, outputs map[string][]model.Output) string {
	owner := map[string]string{}
	for _, job := range jobs {
		for _, o := range outputs[job] {
			if other, taken := owner[o.Path]; taken && other != job {
				return o.Path
			}
			owner[o.Path] = job
		}
	}
	return ""
}
