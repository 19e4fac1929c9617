// This file implements forgeyard run submit: from a file or from a command line.

package runcmd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/runfile"
)

// runFlags holds the flags that describe a run. It includes the flags that define a job on the command line instead of in a file.
type runFlags struct {
	queue, source string
	env           []string
	key           string
	exclude       []string
	gitignore     bool

	name     string
	labels   []string
	secrets  []string
	caches   []string
	image    string
	limit    time.Duration
	attempts int
	priority int
}

func (f *runFlags) register(fl *pflag.FlagSet) {
	fl.StringVar(&f.queue, "queue", "", "queue of the run; queues share the agents fairly (default \""+model.DefaultQueue+"\")")
	fl.StringVar(&f.source, "source", "", "pack this `directory`, without .git, upload it, and start each job in a copy of it")
	fl.StringArrayVar(&f.exclude, "exclude", nil, "leave what matches this `pattern` out of --source; repeatable")
	fl.BoolVar(&f.gitignore, "gitignore", true, "leave what git ignores out of --source; false uploads it")
	fl.StringArrayVar(&f.secrets, "secret", nil, "`name` of a secret on the agent, given to the command as a variable; repeatable")
	fl.StringArrayVar(&f.env, "env", nil,
		"NAME=VALUE for the command, or for the jobs of a file that do not set it; NAME alone takes the value from here; repeatable")
	fl.StringVar(&f.key, "idempotency-key", "", "submitting again under the same key, as the same caller, returns the first run")
	fl.StringVar(&f.name, "name", "", "name of the run (default: the command's)")
	fl.StringArrayVar(&f.labels, "label", nil, "label that the agent must carry; repeatable")
	fl.StringVar(&f.image, "image", "", "run the command in a container of this image")
	fl.StringArrayVar(&f.caches, "cache", nil, "`directory` that the agent keeps for later jobs, such as node_modules or '~/.npm'; repeatable")
	fl.DurationVar(&f.limit, "job-timeout", 0, "time limit of the command (default 1h)")
	fl.IntVar(&f.attempts, "attempts", 0, "maximum number of attempts (default 3)")
	fl.IntVar(&f.priority, "priority", 0, "-100 to 100, higher first")
}

// sampleRun is the sample run file in the help. A test checks that it is valid.
const sampleRun = `  jobs:
    - name: build
      run: go build -o app .
      outputs: [{name: binary, path: app}]
    - name: test
      needs: [build]
      timeout: 5m
      labels: [linux]
      steps: [{name: try, argv: [./app, --version]}]`

func (a *app) submitCommand() *cobra.Command {
	var f runFlags
	var after afterSubmission
	c := &cobra.Command{
		Use: "submit FILE | submit -- COMMAND [ARG…]", Short: "Submit a run from a file, or one command",
		Args: shell.Args(1, -1, "FILE, or -- COMMAND [ARG…]"),
		Long: "Submit a run. FILE is YAML, JSON or RON, - is standard input; what follows -- is the command of a run with one job.\n" +
			"That command runs without a shell. In a terminal, or with --wait or --follow, the run is followed " +
			"to its end: exit 0 when it succeeded, 1 when not; --follow also shows the logs as they come. " +
			"Ctrl-C then leaves the run running.",
		Example: "  forgeyard run submit -- go version\n  forgeyard run submit ci.yaml --source . " +
			"--gitignore --follow\n  forgeyard run submit --label linux --env CI=1 --wait -- go build ./...\n\n" +
			"One job uses the output of another (all fields: docs/reference/runs.md):\n" + sampleRun,
		RunE: func(c *cobra.Command, given []string) error {
			if err := after.read(a.App, c); err != nil {
				return err
			}
			spec, err := a.spec(c, f, given)
			if err != nil {
				return err
			}
			fleet, err := a.Client(c.Context())
			if err != nil {
				return err
			}
			d, err := a.submit(c.Context(), fleet, spec, f)
			if err != nil {
				return err
			}
			return a.submitted(c.Context(), d, jobNames(spec), after)
		},
	}
	f.register(c.Flags())
	after.register(c)
	return c
}

// afterSubmission says whether a command waits for the submitted run, or follows its logs.
type afterSubmission struct{ wait, follow bool }

func (s *afterSubmission) register(c *cobra.Command) {
	shell.WaitFlags(c, "follow the run to its end")
	c.Flags().BoolVarP(&s.follow, "follow", "f", false, "follow the run and its logs to its end")
	c.MarkFlagsMutuallyExclusive("follow", "detach")
}

func (s *afterSubmission) read(a *shell.App, c *cobra.Command) error {
	s.wait = a.Waits(c)
	if s.wait && s.follow && c.Flags().Changed("wait") {
		return shell.Usagef("--follow waits too, and shows the logs", "--wait and --follow exclude each other")
	}
	return nil
}

// submitted handles a newly submitted run. Depending on s, it prints the run, waits for it, or follows
// its logs. The parameter jobs names the jobs that will run.
func (a *app) submitted(ctx context.Context, d model.RunDocument, jobs []string, s afterSubmission) error {
	switch {
	case s.follow:
		a.Note("run %s", d.ID)
		return a.followLogs(ctx, d, jobs)
	case s.wait:
		return a.wait(ctx, d)
	}
	return a.Print(shell.Result{Doc: d, Names: []string{"run/" + d.ID}, Draw: func(p *shell.Painter) {
		p.Line("submitted run %s (%d %s)", d.ID, len(jobs), shell.Plural(len(jobs), "job"))
		p.Line("next: forgeyard run show %s", d.ID)
	}})
}

// submit uploads the source, if one is given, and submits the run.
func (a *app) submit(ctx context.Context, c *client.Client, spec model.RunSpec, f runFlags) (d model.RunDocument, err error) {
	if f.source != "" {
		if spec.Source, err = a.uploadSource(ctx, c, f); err != nil {
			if ctx.Err() != nil {
				a.Note("interrupted: nothing was submitted")
			}
			return d, err
		}
	}
	key := f.key
	if key == "" {
		key = ulid.Make().String() // Always use an idempotency key, so that a retry at another daemon does not run the jobs twice.
	}
	bounded, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	d, err = c.SubmitRun(bounded, key, spec)
	again := "repeat the command with --idempotency-key " + key + ": it returns the run if it was stored, and else submits it"
	if ctx.Err() != nil && err != nil {
		a.Note("interrupted: the run may have been submitted; %s", again)
	}
	if failed := (*client.Error)(nil); errors.As(err, &failed) && failed.Problem.OutcomeUnknown {
		failed.Problem.Hint = again
	}
	return d, err
}

// spec builds the run's specification from a file, or from the command after --.
func (a *app) spec(c *cobra.Command, f runFlags, given []string) (spec model.RunSpec, err error) {
	switch dash := c.ArgsLenAtDash(); {
	case dash == 0:
		spec = f.command(given)
	case dash > 0:
		return spec, shell.Usagef("see: forgeyard run submit --help", "give a file or a command after --, not both")
	default:
		for _, name := range []string{"name", "label", "secret", "image", "cache", "job-timeout", "attempts", "priority"} {
			if c.Flags().Changed(name) {
				return spec, shell.Usagef("put this option into the run's file", "--%s describes a command after --, not a file", name)
			}
		}
		if len(given) != 1 {
			return spec, shell.Usagef("put -- before a command: forgeyard run submit -- COMMAND", "one FILE is expected, %d given", len(given))
		}
		spec, err = shell.UntilInterrupted(c.Context(), func() (model.RunSpec, error) { return a.readSpec(given[0]) })
	}
	if err != nil {
		return spec, err
	}
	return spec, a.complete(c, &spec, f)
}

// complete applies the flags that concern the whole run, and validates the result.
func (a *app) complete(c *cobra.Command, spec *model.RunSpec, f runFlags) error {
	if f.source == "" && (c.Flags().Changed("gitignore") || len(f.exclude) > 0) {
		return shell.Usagef("add --source DIRECTORY", "--exclude and --gitignore filter a source, and none is given")
	}
	if c.Flags().Changed("job-timeout") && f.limit == 0 {
		a.Note("%s", runfile.ZeroTimeout("--job-timeout"))
	}
	if f.queue != "" {
		spec.Queue = f.queue
	}
	if f.source != "" && spec.Source != "" {
		return shell.Usagef("leave one out", "the run's file already names a source, so --source cannot be given")
	}
	for _, kv := range f.env {
		name, value, ok := strings.Cut(kv, "=")
		if !ok {
			if value, ok = a.IO.LookupEnv(name); !ok {
				return shell.Usagef("write --env NAME=VALUE", "--env %s: this shell has no such variable", name)
			}
		}
		for i := range spec.Jobs {
			j := &spec.Jobs[i]
			if j.Env == nil {
				j.Env = map[string]string{}
			}
			if _, set := j.Env[name]; !set {
				j.Env[name] = value
			}
		}
	}
	if err := spec.Validate(); err != nil {
		return shell.Usagef("for the limits of a run, see: forgeyard run submit --help", "%s", err.Error())
	}
	return nil
}

// command returns the spec of a run with a single job that executes argv.
func (f runFlags) command(argv []string) model.RunSpec {
	job := model.JobSpec{
		Name: filepath.Base(argv[0]), Argv: argv, Labels: f.labels, Secrets: f.secrets, Priority: f.priority,
		Timeout: model.Duration(f.limit), AttemptLimit: f.attempts, Image: f.image, Cache: f.caches,
	}
	name := f.name
	if name == "" {
		name = job.Name
	}
	return model.RunSpec{Name: name, Jobs: []model.JobSpec{job}}
}

func jobNames(spec model.RunSpec) []string {
	var out []string
	for _, j := range spec.Jobs {
		out = append(out, j.Name)
	}
	return out
}

// FileHint is the hint for a FILE argument that is not a file, and may have been meant as a command.
const FileHint = "give the path of a file, or put -- before a command: forgeyard run submit -- COMMAND"

func (a *app) readSpec(path string) (spec model.RunSpec, err error) {
	in := a.IO.In
	if path != "-" {
		f, err := os.Open(userinput.Path(path))
		if err != nil {
			return spec, shell.Usagef(FileHint, "the run's file cannot be read: %s", err.Error())
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		in = f
	}
	file, err := runfile.Read(path, in)
	if unread := (*os.PathError)(nil); errors.As(err, &unread) {
		return spec, shell.Usagef(FileHint, "%s", err.Error())
	}
	if err != nil {
		return spec, shell.Usagef("for the file's fields, see: forgeyard run submit --help", "%s", err.Error())
	}
	for _, note := range file.Notes {
		a.Note("%s", note)
	}
	return file.Spec, nil
}
