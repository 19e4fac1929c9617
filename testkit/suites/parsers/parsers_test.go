// This file tests that no file makes one of the readers of users' files use memory out of proportion.

package parsers

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/roles/source/runfile"
	"github.com/forgeyard/forgeyard/testkit/allocations"
	"github.com/forgeyard/forgeyard/testkit/corpus"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// These are the bounds that docs/reference/limits.md states. They count every allocation, whether or not it is freed.
const (
	fixedCost    = 1 << 20
	perByte      = 1000
	perExpansion = 32 * ron.MaxExpanded
)

var readers = map[string]func(text string) error{
	"service": func(text string) error {
		_, err := servicefile.ReadService("service.yaml", strings.NewReader(text), model.Service.ValidateAlone)
		return err
	},
	"environment": func(text string) error {
		_, err := servicefile.ReadEnvironment("env.yaml", strings.NewReader(text))
		return err
	},
	"run":  func(text string) error { return readRun("run.yaml", text) },
	"JSON": func(text string) error { return readRun("run.json", text) },
	"configuration": func(text string) error {
		v, err := ron.Parse("forgeyard.ron", []byte(text))
		if err == nil {
			_, err = ron.Decode(v, new(config.Config))
		}
		return err
	},
	"fleet": func(text string) error {
		var fleet struct {
			Daemons []string
			Flags   map[string]string
		}
		return yamlsyntax.UnmarshalStrict("fleet.yaml", []byte(text), &fleet)
	},
}

func readRun(name, text string) error {
	_, err := runfile.Read(name, strings.NewReader(text))
	return err
}

// allocated returns the bytes that a reader allocates for a text, and its error.
func allocated(t *testing.T, reader, text string) (used int, err error) {
	used = allocations.Of(t, func() { err = readers[reader](text) })
	return used, err
}

// allowance returns the bytes that a reader may allocate for a text.
func allowance(text string, expands bool, err error) int {
	allowed := fixedCost + perByte*len(text)
	if err != nil && len(text) <= 64<<10 { // A small file is parsed several times to find the line of a syntax error.
		allowed += 16 * perByte * len(text)
	}
	if expands {
		allowed += perExpansion
	}
	return allowed
}

// repeat joins n copies of a pattern, in which # stands for the copy's number.
func repeat(n int, pattern, between string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.ReplaceAll(pattern, "#", fmt.Sprint(i))
	}
	return strings.Join(parts, between)
}

func list(n int, item string) string     { return "[" + repeat(n, item, ",") + "]" }
func mapping(n int, entry string) string { return "{" + repeat(n, entry, ",") + "}" }

// doubling defines the anchors a0 to aN, of which each uses the previous one twice, by a pattern such as "[*,*]".
func doubling(n int, first, pattern string) string {
	text := "x-0: &a0 " + first + "\n"
	for i := range n {
		text += fmt.Sprintf("x-%d: &a%[1]d %s\n", i+1, strings.ReplaceAll(pattern, "*", fmt.Sprintf("*a%d", i)))
	}
	return text
}

func TestFilesBeyondALimitAreRefusedWithItsName(t *testing.T) {
	const size, expanded, depth = "at most 1 MiB (FY-INPUT-001)", "more than 16 MiB", "deeper than 64 (FY-INPUT-002)"
	long, matrix := strings.Repeat("x", 100_000), "matrix: {n: "+list(256, "#")+"}"
	yaml := []string{"service", "environment", "run", "fleet"}
	for name, c := range map[string]struct {
		readers    []string
		text, want string
	}{
		"size": {append(yaml, "JSON", "configuration"), strings.Repeat(" ", textfile.MaxSize+1), size},

		"aliases of a text": {yaml, "x-a: &a " + long + "\nrun: " + list(10_000, "*a"), expanded},
		"aliases as keys":   {yaml, "x-a: &a " + long + "\nrun: " + list(10_000, "{*a : 1}"), expanded},
		"aliases of lists":  {yaml, doubling(25, "[]", "[*,*]"), expanded},
		"merge keys":        {yaml, doubling(20, "{a: 1}", "{<<: [*,*]}"), expanded},
		"empty merges":      {yaml, "x-a: &a " + list(1000, "{}") + "\nrun: " + list(1000, "{<<: *a}"), expanded},
		"a later document":  {yaml, "a: 1\n---\n" + doubling(25, "[]", "[*,*]"), expanded},
		"a long tag":        {yaml, "%TAG ! " + long + "\n---\nrun: " + list(10_000, "!a b"), "at most 256 bytes"},
		"many directives":   {yaml, repeat(10_000, "%TAG !t#! x", "\r") + "\n---\na: 1", "at most 256 bytes"},

		"an alias in itself": {yaml, "run: &a [*a]", depth},
		"a merge in itself":  {yaml, "run: &a {<<: *a}", depth},
		"a chain of aliases": {yaml, doubling(40, "a", "[*]"), depth},
		"brackets":           {append(yaml, "JSON", "configuration"), strings.Repeat("[", 100_000), depth},

		"keys":          {[]string{"fleet"}, "flags: " + mapping(1001, "k#: a"), "at most 1000 keys"},
		"repeated keys": {[]string{"fleet"}, "flags: " + mapping(1000, "k: a"), `"k" already defined`},
		"split arguments": {
			[]string{"service"},
			"x-a: &a " + repeat(10_000, "a", " ") + "\nprocesses: " + mapping(500, "p#: {args: *a}"),
			expanded,
		},
		"a script in a matrix": {[]string{"run"}, "jobs: {a: {run: " + long + ", " + matrix + "}}", expanded},
		"a key in a matrix":    {[]string{"run"}, "jobs: {a: {env: {? " + long + " : a}, " + matrix + "}}", expanded},
		"a value of a matrix": {
			[]string{"run"}, "jobs: {a: {run: a, matrix: {v: " + long + ", n: " + list(256, "n#") + "}}}", expanded,
		},
		"shared variables": {
			[]string{"run", "JSON"},
			`{"env": ` + mapping(1000, `"V#": "a"`) + `, "jobs": ` + mapping(1000, `"j#": {}`) + "}",
			expanded,
		},
		"needs of a matrix": {
			[]string{"run"},
			"jobs: {a: {run: a, " + matrix + "}, b: {run: b, needs: " + list(20_000, "a") + "}}", expanded,
		},
		"released files of a matrix": {
			[]string{"run"}, "jobs: {a: {run: a, " + matrix + "}}\nrelease: {files: [a/" + long + "]}", expanded,
		},
	} {
		for _, reader := range c.readers {
			t.Run(name+"/"+reader, func(t *testing.T) {
				used, err := allocated(t, reader, c.text)
				require.ErrorContains(t, err, c.want)
				require.Less(t, len(err.Error()), 500)
				require.Less(t, used, 128<<20)
			})
		}
	}
}

func TestLargeFilesWithinTheLimitsAreRead(t *testing.T) {
	require.NoError(t, readers["service"]("run: [sleep, '1']\n"+repeat(45_000, "x-#: 1", "\n")))
	script := strings.Repeat("x", 3500)
	require.NoError(t, readers["run"]("x-a: &a {run: "+script+"}\njobs: "+mapping(2000, "j#: {<<: *a}")))
	require.NoError(t, readers["run"]("jobs: {a: {run: a, matrix: {a: "+list(16, "a#")+", b: "+list(16, "b#")+"}}}"))
}

// places has, for each reader, files in which @ stands for a drawn value.
var places = map[string][]string{
	"service": {
		"@", "run: @", "args: @", "x-a: @", "<<: @", "{run: a, volumes: @}", "{run: a, secrets: @}", "processes: @",
		"processes: {web: {run: @}}", "processes: {? " + strings.Repeat("p", 20_000) + " : {run: @}}",
		"{run: a, tasks: @}", "{run: a, static: @}", "{run: a, writable: @}", "{run: a, backup: {volumes: @}}",
	},
	"environment": {
		"{name: a/b, hosts: @}", "{name: a/b, hosts: [a=b], env: @}", "{name: a/b, hosts: [a=b], domains: @}",
		"{name: a/b, hosts: [a=b], uses: @}", "{name: a/b, hosts: [a=b], routes: @}",
		"{name: a/b, hosts: [a=b], limits: @}", "{name: a/b, hosts: [a=b], access: {addresses: @}}",
	},
	"run": {
		"jobs: @", "jobs: {a: {steps: @}}", "jobs: {a: {run: a, needs: @}}", "jobs: {a: {run: a, env: @}}",
		"jobs: {a: {run: a, outputs: @}}", "jobs: {a: {run: a, matrix: @}}", "jobs: {a: {run: a, matrix: {n: @}}}",
		"jobs: {a: {run: a, services: @}}", "{jobs: {a: {run: a}}, env: @}", "{jobs: {a: {run: a}}, on: @}",
		"{jobs: {a: {run: a}}, on: {schedule: @}}", "{jobs: {a: {run: a}}, on: {push: {paths: @}}}",
		"{jobs: {a: {run: a}}, release: @}",
	},
	"JSON":          {"@", `{"jobs": @}`, `{"jobs": {"a": {"argv": @}}}`, `{"jobs": {"a": {"steps": @}}}`},
	"configuration": {"@", "(cluster: (seeds: @))", "(source: (forges: @))"},
	"fleet":         {"daemons: @", "flags: @", "@"},
}

// drawFile returns a file of about the given size, and whether it uses aliases or a matrix.
func drawFile(r *rand.Rand, reader string, size int) (text string, expands bool) {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	item := pick(`1`, `a`, `"a#"`, `"a#.example.com"`, `"v#:/a#"`, `"A#=a"`,
		`{}`, `[]`, `[[[[1]]]]`, `{"run":"a"}`, `""`, `*a`)
	entry := pick(`"k#":`+item, `"/k#":`+item, `"k":`+item, `k#`, `<<: `+item)
	var value string
	switch r.IntN(6) {
	case 0, 1:
		value = list(size/(len(item)+1+4*strings.Count(item, "#")), item)
	case 2, 3:
		value = mapping(size/(len(entry)+1+4*strings.Count(entry, "#")), entry)
	case 4:
		value = `"` + strings.Repeat(pick("a", "a ", "!", `\n`, "{{"), size/2) + `"`
	case 5:
		value = strings.Repeat("{<<: ", 50) + mapping(size/12, `"k#":1`) + strings.Repeat("}", 50)
	}
	text = strings.Replace(pick(places[reader]...), "@", value, 1)
	if strings.Contains(value, "*a") {
		anchored := pick(`"`+strings.Repeat("a ", 1<<r.IntN(12))+`"`,
			list(1<<r.IntN(8), "a"), mapping(1<<r.IntN(8), "k#: a"))
		text = strings.Replace(text, "*a", "&a "+anchored, 1)
	}
	text += pick("", "", "", "\n]", strings.Repeat("\n# a", size/100))
	return text, strings.Contains(text, "*a") || strings.Contains(text, "matrix")
}

func checkDrawnFiles(t *testing.T, seeds, size int) {
	for seed := range seeds {
		for reader := range readers {
			text, expands := drawFile(rand.New(rand.NewPCG(uint64(seed), uint64(size))), reader, size)
			require.LessOrEqual(t, len(text), textfile.MaxSize)
			used, err := allocated(t, reader, text)
			require.LessOrEqual(t, used, allowance(text, expands, err), "seed %d, %s: %.200q", seed, reader, text)
		}
	}
}

func TestNoFileMakesAReaderAllocateMoreThanAMultipleOfItsSize(t *testing.T) {
	checkDrawnFiles(t, 12, 80<<10)
}

func TestNoLargeFileMakesAReaderAllocateMoreThanAMultipleOfItsSize(t *testing.T) {
	sample.Long(t)
	checkDrawnFiles(t, 20, 200<<10)
	checkDrawnFiles(t, 3, 950<<10)
}

func FuzzReaders(f *testing.F) {
	for name, text := range map[string]string{
		"service":     "x-a: &a {args: a b}\nprocesses: {web: *a, b: {<<: [*a]}}\nvolumes: ['a:/a']",
		"environment": "%TAG ! a\n---\nname: a/b\nhosts: {env: a}\nenv: {A: ! b}\nlimits: {web: {cpus: 1}}",
		"run": "env: [A=b]\njobs: {a: {run: '{{matrix.n}}', matrix: {n: [1, 2], include: {m: 1}}}, " +
			"b: {run: b, needs: a}}",
		"JSON":  `{"jobs": {"a": {"steps": ["a"]}}, "on": "push"}`,
		"RON":   `(cluster: (seeds: ["10.0.0.1:7443"]))`,
		"fleet": "daemons: [a]\nflags: {<<: {a: b}}",
	} {
		corpus.Add(f, name, text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		plain := string(textfile.Normalize([]byte(text)))
		expands := strings.Contains(plain, "*") || strings.Contains(plain, "matrix") || strings.Contains(plain, "env")
		for reader := range readers {
			used, err := allocated(t, reader, text)
			require.LessOrEqual(t, used, allowance(text, expands, err), reader)
		}
	})
}
