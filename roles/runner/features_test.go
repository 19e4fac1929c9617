// These tests follow secrets, output patterns and outputs with `when: always` from the submission to the client.

package runner_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// realAgent connects an agent that runs its jobs as real processes.
func (d *storeDaemon) realAgent(id, secrets string) {
	a, err := runner.NewAgent(runner.AgentConfig{
		Endpoints: []string{"d1"}, Dialer: d.net.Dialer(id), Dir: d.TempDir(), Slots: 4, Executor: processes(), Timing: quick, SecretsDir: secrets,
		Resolve: func(context.Context, string) ([]string, error) { return nil, nil },
	})
	require.NoError(d, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	d.Cleanup(func() { cancel(); require.NoError(d, <-ended) })
	require.Eventually(d, func() bool {
		return one[bool](d.plane, `SELECT EXISTS (SELECT FROM forge.agents WHERE id = $1 AND link IS NOT NULL)`, id)
	}, soon, 5*time.Millisecond)
}

// finish runs a job on agent a and returns its run's path, the job and its log.
func (d *storeDaemon) finish(job model.JobSpec) (path string, j model.Job, log string) {
	job.Name = "job"
	lease := d.lease("a", func(j *model.JobSpec) { *j = job })
	d.awaitLeaseState(lease, "done")
	require.Eventually(d, func() bool {
		return one[bool](d.plane, `SELECT log_final FROM forge.leases WHERE id = $1::text::uuid`, lease)
	}, soon, 5*time.Millisecond)
	path = "/v1/runs/" + one[string](d.plane, `SELECT run_id FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id WHERE l.id = $1::text::uuid`, lease)
	var run model.RunDocument
	d.call("GET", path, nil, &run)
	d.call("GET", path+"/jobs/job/logs", nil, &log)
	return path, run.Jobs[0], log
}

// downloaded lists the files and links of all artifacts of a run.
func (d *storeDaemon) downloaded(run string) (names []string) {
	var list model.ArtifactListDocument
	d.call("GET", run+"/artifacts", nil, &list)
	for _, x := range list.Artifacts {
		var archive string
		d.call("GET", run+"/jobs/job/artifacts/"+x.Name, nil, &archive)
		dest := d.TempDir()
		_, err := artifact.UnpackZstd(d.Context(), strings.NewReader(archive), dest, artifact.Limits{})
		require.NoError(d, err)
		require.NoError(d, filepath.WalkDir(dest, func(path string, e os.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				names = append(names, strings.TrimPrefix(path, dest+"/"))
			}
			return err
		}))
	}
	return names
}

func TestJobGetsOnlyItsRequestedSecretsAndTheirValuesAreMasked(t *testing.T) {
	t.Parallel()
	d, secrets := newStoreDaemon(t), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(secrets, "TOKEN"), []byte("swordfish\r\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(secrets, "OTHER"), []byte("unnamed"), 0o600))
	d.realAgent("a", secrets)
	_, j, log := d.finish(model.JobSpec{
		Secrets: []string{"TOKEN"}, Run: `echo "${#TOKEN} $TOKEN [$OTHER$FORGEYARD_JOB_SECRETS]"; ln -s /x "$TOKEN"; printf sword`,
		Outputs: []model.Output{{Name: "o", Path: "s*"}},
	})
	require.Contains(t, log, "9 *** []\nsword")
	require.Contains(t, j.Reason, `"***" is a special file`)
	require.Equal(t, []string{"TOKEN"}, j.Secrets)
	require.NotContains(t, log+j.Leases[0].OutputTail+one[string](d.plane, `SELECT j::text || l::text FROM forge.jobs j, forge.leases l`), "swordfish")

	_, j, _ = d.finish(model.JobSpec{Secrets: []string{"ABSENT"}, Run: "true"})
	require.Equal(t, model.JobFailed, j.State)
	require.Contains(t, j.Reason, "this agent has no secret ABSENT")
}

// A job that uses a newer field automatically requires a feature label, which old agents lack. Even an
// old scheduler then keeps the job from them, because every Forgeyard version matches labels.
func TestJobsWithNewFieldsGoOnlyToAgentsThatSupportThem(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	d.speak("old", "d1")
	d.realAgent("new", "")
	d.realAgent("vault", t.TempDir())
	for _, c := range []struct {
		job  model.JobSpec
		fits string
	}{
		{model.JobSpec{Outputs: []model.Output{{Name: "o", Path: "./dist/", When: model.OnSuccess}}}, "new old vault"},
		{model.JobSpec{Outputs: []model.Output{{Name: "o", Path: "dist", When: model.Always}}}, "new vault"},
		{model.JobSpec{Outputs: []model.Output{{Name: "o", Path: "dist/*.js"}}}, "new vault"},
		{model.JobSpec{Secrets: []string{"TOKEN"}}, "vault"},
	} {
		c.job.Name, c.job.Run = "job", "make"
		run, _, err := runner.Submit(t.Context(), d.store, model.RunSpec{Name: "r", Jobs: []model.JobSpec{c.job}}, "")
		require.NoError(t, err)
		require.Equal(t, c.fits, one[string](d.plane, `SELECT string_agg(a.id, ' ' ORDER BY a.id) FROM forge.agents a, forge.jobs j WHERE j.run_id = $1 AND j.labels <@ a.labels`, run))
		require.JSONEq(t, `[{"argv": ["/bin/sh", "-ec", "make"]}]`, one[string](d.plane, `SELECT steps::text FROM forge.jobs WHERE run_id = $1`, run))
	}
}

func TestOutputsAreStoredOrTheLogSaysWhyNot(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	d := newStoreDaemon(t)
	d.realAgent("a", "")
	reports := []model.Output{{Name: "absent", Path: "none", When: model.Always}, {Name: "bin", Path: "bin"}, {Name: "report", Path: "report", When: model.Always}}
	at := func(path string) []model.Output { return []model.Output{{Name: "o", Path: path}} }
	for name, c := range map[string]struct {
		job                model.JobSpec
		reason, files, log string
	}{
		"failed":    {model.JobSpec{Run: "touch bin report; exit 3", Outputs: reports}, "exit status 3", "report", "absent is missing"},
		"timed out": {model.JobSpec{Run: "touch bin report; sleep 300", Outputs: reports, Timeout: model.Duration(2 * time.Second)}, "time limit", "report", ""},
		"pattern":   {model.JobSpec{Run: "mkdir -p a/.b; touch x.xml a/.b/y.xml a/z.txt", Outputs: at("./**/*.xml")}, "", "a/.b/y.xml x.xml", ""},
		"no match":  {model.JobSpec{Run: "true", Outputs: at("dist/*")}, `nothing is at "dist/*"`, "", ""},
		"brackets":  {model.JobSpec{Run: "touch i '[id]'", Outputs: at("[id]")}, "", "[id]", ""},
		"hidden":    {model.JobSpec{Run: `mkdir -p o/.git; cd o; d=$(printf 'caf\351'); mkdir $d; touch .git/HEAD $d/f`, Outputs: at("o/")}, "", "o/.git/HEAD o/caf\xe9/f", ""},
		"absolute":  {model.JobSpec{Run: "mkdir o; ln -s /bin/sh o/python", Outputs: at("o")}, "", "", `leaves out special files, and links that are absolute or leave the working directory (1): ["o/python"]`},
		"only link": {model.JobSpec{Run: `mkdir real; ln -s "$PWD/real" o`, Outputs: at("o")}, "copy the files there instead", "", ""},
		"dangling":  {model.JobSpec{Run: "mkdir real; ln -s real o", Outputs: at("o")}, "", "o", "targets are not part of it"},
		"too large": {model.JobSpec{Run: "truncate -s 20G o", Outputs: at("o")}, "the limit is 2147483648", "", ""},
	} {
		run, j, log := d.finish(c.job)
		require.Equal(t, c.reason == "", j.State == model.JobSucceeded, "%s: %s", name, j.Reason)
		require.Contains(t, j.Reason, c.reason, name)
		require.Equal(t, c.files, strings.Join(d.downloaded(run), " "), name)
		require.Contains(t, log, c.log, name)
	}
}

func TestExitStatusesFollowShellConventions(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	d.realAgent("a", "")
	script := func(mode, argv0 string) []model.Step {
		return []model.Step{{Run: "mkdir bin; echo exit 7 > bin/tool; chmod " + mode + " bin/tool"}, {Argv: []string{argv0}}}
	}
	for want, job := range map[int]model.JobSpec{
		143: {Run: "kill $$"},
		127: {Argv: []string{"no-such-program"}},
		126: {Steps: script("644", "bin/tool")},
		// This script has no #! line, and is found through a relative PATH entry.
		7: {Steps: script("755", "tool"), Env: map[string]string{"PATH": "bin:/usr/bin:/bin"}},
		1: {Run: "false\ntrue"},
		0: {Run: `set -u; test "$USER $LOGNAME" = "$(id -un) $(id -un)"; "$SHELL" -c true; cd /; test -d "$HOME" -a -d "$TMPDIR"`},
	} {
		_, j, log := d.finish(job)
		require.Equal(t, &want, j.Leases[0].ExitCode, "%s %s", j.Reason, log)
	}
}

func TestEveryChildProcessGetsTheGracePeriod(t *testing.T) {
	t.Parallel()
	// Start many detached processes, so that at least one would miss its signal if parents and children were signalled in random order.
	const detached = 40
	tk := task(t, fmt.Sprintf(`for i in $(seq %d); do setsid sh tool detached-$i & done; sh tool child; echo after`, detached))
	tool := `trap 'sleep 0.3; touch $1; exit' TERM; sh -c 'echo $$ >> pids; exec sleep 300' & wait`
	require.NoError(t, os.WriteFile(filepath.Join(tk.Dir, "tool"), []byte(tool), 0o600))
	p := processes()
	p.Grace = 2 * soon // A long grace period does not delay the test, because the task ends as soon as its last process exits.
	end, exits := started(t, p, tk)
	pids(t, tk.Dir, detached+1)
	end(nil)
	require.Equal(t, "terminated", exitSoon(t, exits).Signal)
	require.FileExists(t, filepath.Join(tk.Dir, "child"))
	for i := range detached {
		require.FileExists(t, filepath.Join(tk.Dir, fmt.Sprintf("detached-%d", i+1)))
	}
}
