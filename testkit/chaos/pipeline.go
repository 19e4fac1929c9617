// This file defines the workload of a chaos run: pipelines of short jobs with known results.

package chaos

import (
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// JobsOfAPipeline is how many jobs Pipeline makes.
const JobsOfAPipeline = 20

// LogLines is how many numbered lines each job named LinesJob writes.
const LogLines = 300

// These are the names of the jobs whose results a checker verifies.
const (
	BuildJob    = "build"
	BuildOutput = "binary"
	LinesJob    = "lines-1"
)

// surviving is the maximum number of attempts for every job. A job can still succeed after injected faults have cost it nine attempts.
const surviving = model.MaxAttemptLimit

// Pipeline returns the specification of the i-th run. The run has a build job whose output passes through two more jobs. It also has
// jobs with long logs, a job that fails at first, a job that always fails, a job that is skipped as a result, and many short jobs.
func Pipeline(i int, source string) model.RunSpec {
	built := Built(i)
	spec := model.RunSpec{Name: fmt.Sprintf("pipeline-%04d", i), Queue: fmt.Sprintf("queue-%d", i%4), Source: source}
	add := func(name, script string, change func(*model.JobSpec)) {
		j := model.JobSpec{
			Name: name, Steps: []model.Step{{Argv: []string{"sh", "-c", script}}},
			Timeout: model.Duration(10 * time.Minute), AttemptLimit: surviving,
		}
		if change != nil {
			change(&j)
		}
		spec.Jobs = append(spec.Jobs, j)
	}
	keep := func(j *model.JobSpec) { j.Outputs = []model.Output{{Name: BuildOutput, Path: "out/binary"}} }
	add(BuildJob, "mkdir out && sleep 0.3 && echo "+built+" >out/binary", keep)
	add("test", `test "$(cat out/binary)" = `+built+" && echo tested >out/result", func(j *model.JobSpec) {
		keep(j)
		j.Needs = []string{BuildJob}
	})
	add("deploy", `test "$(cat out/binary)" = `+built, func(j *model.JobSpec) { j.Needs = []string{"test"} })
	for _, name := range []string{LinesJob, "lines-2"} {
		add(name, fmt.Sprintf(`i=0; while [ $i -lt %d ]; do i=$((i+1)); echo "line $i"; [ $((i%%100)) -ne 0 ] || sleep 0.4; done`, LogLines), nil)
	}
	add("flaky", `test "$FORGEYARD_ATTEMPT" -gt 1`, func(j *model.JobSpec) { j.Retries = 2 })
	add("broken", "echo broken; exit 3", func(j *model.JobSpec) { j.Retries = 1 })
	add("after-broken", "echo never", func(j *model.JobSpec) { j.Needs = []string{"broken"} })
	for n := len(spec.Jobs); n < JobsOfAPipeline; n++ {
		add(fmt.Sprintf("plain-%02d", n), fmt.Sprintf("echo plain; sleep 0.%d", 1+n%9), func(j *model.JobSpec) { j.Priority = n % 3 })
	}
	if source != "" {
		spec.Jobs[len(spec.Jobs)-1].Steps[0].Argv[2] = "test -f source.txt"
	}
	return spec
}

// Built returns the output that the build job of the i-th run produces.
func Built(i int) string { return fmt.Sprintf("built-by-run-%d", i) }

// ExpectedLog is the whole log of a job named LinesJob.
func ExpectedLog() string {
	var b strings.Builder
	for i := range LogLines {
		fmt.Fprintf(&b, "line %d\n", i+1)
	}
	return b.String()
}
