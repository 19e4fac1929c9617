// This file defines the run specification, its limits and its validation.

package model

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
)

// These are the limits of a run specification. All sizes are in bytes.
const (
	MaxJobs           = 2000
	MaxRunBytes       = 8 << 20 // the total size of all strings in a run, where each string counts textCost bytes extra
	MaxName           = 128
	MaxSteps          = 64
	MaxArguments      = 256      // for each step
	MaxArgumentBytes  = 32 << 10 // all arguments of a job together
	MaxVariables      = 256
	MaxVariableBytes  = 32 << 10 // all names and values of a job together
	MaxLabels         = 32
	MaxLabel          = 64
	MaxQueue          = 64
	MaxNeeds          = 64 // the maximum number of jobs that one job may depend on
	MaxOutputs        = 32 // for each job
	MaxSecrets        = 64 // for each job
	MaxOutputPath     = 512
	MaxIdempotencyKey = 128
	MaxAttemptLimit   = 10
	MaxRetries        = MaxAttemptLimit - 1
	MaxTimeout        = 24 * time.Hour

	DefaultTimeout      = time.Hour
	DefaultAttemptLimit = 3 // A job's attempt limit defaults to this number plus its configured retries, capped at MaxAttemptLimit.
	DefaultQueue        = "default"
)

// Duration is a time.Duration that reads and writes as text such as "90s" or "5m".
type Duration time.Duration

// MarshalText formats the duration like time.Duration.String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText reads a number with a unit, days included.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := userinput.Duration(string(b))
	if err != nil {
		return fmt.Errorf("duration %q: write a number and a unit, such as \"90s\", \"5m\" or \"1d\"", b)
	}
	*d = Duration(v)
	return nil
}

// RunSpec is the body of POST /v1/runs.
type RunSpec struct {
	Name  string `json:"name"`
	Queue string `json:"queue,omitempty"` // defaults to DefaultQueue; queues share the agents fairly
	// the digest of an uploaded source archive, which is unpacked into each job's working directory; "" means none
	Source string    `json:"source,omitempty"`
	Jobs   []JobSpec `json:"jobs"` // 1 to MaxJobs

	Concurrency *Concurrency `json:"concurrency,omitempty"` // nil if the run never waits for other runs
}

// Step is one command of a job: a program with its arguments, or a shell script.
type Step struct {
	Name string   `json:"name,omitempty" cbor:"1,keyasint,omitempty"` // shown in the log
	Argv []string `json:"argv" cbor:"2,keyasint"`                     // the program and its arguments
	// a shell script to run instead of Argv; it is stored as the Argv that ShellArgv returns
	Run string `json:"run,omitempty" cbor:"-"`
}

// JobSpec describes a job, whose steps run in one working directory on one agent.
type JobSpec struct {
	Name    string            `json:"name"`              // unique within the run
	Argv    []string          `json:"argv,omitempty"`    // shorthand for a single unnamed step with these arguments
	Run     string            `json:"run,omitempty"`     // shorthand for a single step that runs this script
	Steps   []Step            `json:"steps,omitempty"`   // 1 to MaxSteps, in order; the first that fails ends the attempt
	Env     map[string]string `json:"env,omitempty"`     // added to the agent's small base environment
	Secrets []string          `json:"secrets,omitempty"` // the names of the secrets that the job gets as environment variables
	Labels  []string          `json:"labels,omitempty"`  // the labels that an agent must have to run the job
	// Needs names the jobs of this run that must succeed before this job starts. Their outputs are unpacked into its working directory.
	Needs    []string `json:"needs,omitempty"`
	Outputs  []Output `json:"outputs,omitempty"`  // the files in the working directory that are stored when the job ends
	Priority int      `json:"priority,omitempty"` // -100 to 100, higher first
	Timeout  Duration `json:"timeout,omitempty"`  // 0 means DefaultTimeout
	// AttemptLimit is the maximum number of attempts, including those whose lease was lost. It is 1 to MaxAttemptLimit, or 0 for the default.
	AttemptLimit int      `json:"attempt_limit,omitempty"`
	Retries      int      `json:"retries,omitempty"`       // how often a failed attempt is repeated, 0 to MaxRetries
	After        []string `json:"after,omitempty"`         // jobs that must succeed first, as with Needs, but whose outputs this job does not get
	When         When     `json:"when,omitempty"`          // which result of its dependencies lets the job run; "" means OnSuccess
	AllowFailure bool     `json:"allow_failure,omitempty"` // its failure fails neither the run nor the jobs that wait for it
	Cache        []string `json:"cache,omitempty"`         // directories that the agent keeps between jobs; "~/" is HOME
	Image        string   `json:"image,omitempty"`         // the steps run in a container of this image

	Services map[string]Service `json:"services,omitempty"` // containers that run beside the steps, by name
}

// Normalized returns the specification with its defaults filled in and labels sorted.
func (s RunSpec) Normalized() RunSpec {
	if s.Queue == "" {
		s.Queue = DefaultQueue
	}
	s.Jobs = slices.Clone(s.Jobs)
	for i := range s.Jobs {
		j := &s.Jobs[i]
		if j.Timeout == 0 {
			j.Timeout = Duration(DefaultTimeout)
		}
		*j = j.Expanded()
		if len(j.Steps) == 0 {
			j.Steps = []Step{{Argv: j.Argv}}
		}
		j.Argv = nil
		j.Secrets = slices.Compact(slices.Sorted(slices.Values(j.Secrets)))
		if j.AttemptLimit == 0 {
			j.AttemptLimit = min(MaxAttemptLimit, j.Retries+DefaultAttemptLimit)
		}
		j.Labels = slices.Compact(slices.Sorted(slices.Values(j.Labels)))
		j.Needs, j.After = slices.Sorted(slices.Values(j.Needs)), slices.Sorted(slices.Values(j.After))
	}
	orderFinalJobs(s.Jobs)
	return s
}

// Validate returns an error that names the job and the field if the specification is invalid.
func (s RunSpec) Validate() error {
	if err := ValidateName("name", s.Name); err != nil {
		return err
	}
	if s.Queue != "" && !IsPlain(s.Queue, MaxQueue) {
		return fmt.Errorf("queue: %.80q must be 1 to %d letters, digits or any of . _ - / : =", s.Queue, MaxQueue)
	}
	if s.Source != "" {
		if _, err := artifact.ParseDigest(s.Source); err != nil {
			return fmt.Errorf("source: %w", err)
		}
	}
	if err := s.Concurrency.validate(); err != nil {
		return err
	}
	if len(s.Jobs) == 0 || len(s.Jobs) > MaxJobs {
		return fmt.Errorf("jobs: a run must have 1 to %d jobs, but this one has %d", MaxJobs, len(s.Jobs))
	}
	seen := make(map[string]int, len(s.Jobs))
	for i, j := range s.Jobs {
		if err := j.validate(); err != nil {
			return fmt.Errorf("jobs[%d].%w", i, err)
		}
		if first, dup := seen[j.Name]; dup {
			return fmt.Errorf("jobs[%d].name: %q is already the name of jobs[%d]", i, j.Name, first)
		}
		seen[j.Name] = i
	}
	if n := s.size(); n > MaxRunBytes {
		return fmt.Errorf("jobs: their steps, variables, labels, needs and outputs together are %d bytes; the limit is %d", n, MaxRunBytes)
	}
	return s.validateNeeds(seen)
}

// textCost is the assumed overhead of storing or sending one string, in bytes.
const textCost = 8

// size returns the total size of all the run's job specifications. The total needs its own limit: the per-job
// limits alone would allow hundreds of megabytes, which every read of the run would have to transfer.
func (s RunSpec) size() (n int) {
	add := func(texts ...string) {
		for _, t := range texts {
			n += len(t) + textCost
		}
	}
	jobs := make([]JobSpec, len(s.Jobs))
	for i, j := range s.Jobs {
		jobs[i] = j.Expanded()
	}
	orderFinalJobs(jobs)
	for _, j := range jobs {
		add(j.Name)
		add(j.After...)
		add(j.Cache...)
		n += len(j.Image)
		for name, s := range j.Services {
			add(name, s.Image)
			add(s.Argv...)
			for k, v := range s.Env {
				add(k, v)
			}
		}
		add(j.Secrets...)
		add(j.Argv...)
		for _, st := range j.Steps {
			add(st.Name)
			add(st.Argv...)
		}
		for k, v := range j.Env {
			add(k, v)
		}
		add(j.Labels...)
		add(j.Needs...)
		for _, o := range j.Outputs {
			add(o.Name, o.Path)
		}
	}
	return n
}

func (j JobSpec) validate() error {
	if err := ValidateName("name", j.Name); err != nil {
		return err
	}
	if j.Name == "." || j.Name == ".." || j.Name == "/" {
		return fmt.Errorf("name: %q cannot be part of a URL, and a job's name is used in the URLs of its logs and outputs", j.Name)
	}
	if err := j.validateScripts(); err != nil {
		return err
	}
	j = j.Expanded()
	if err := j.validateSteps(); err != nil {
		return err
	}
	if err := j.validateSecrets(); err != nil {
		return err
	}
	if err := j.validateWhen(); err != nil {
		return err
	}
	if err := j.validateEnvironment(); err != nil {
		return err
	}
	if err := j.validateServices(); err != nil {
		return err
	}
	pairs := make([]string, 0, len(j.Env))
	for k, v := range j.Env {
		if k == "" || strings.Contains(k, "=") {
			return fmt.Errorf("env: %q is not a valid variable name", k)
		}
		pairs = append(pairs, k+"="+v)
	}
	if err := texts("env", pairs, MaxVariables, MaxVariableBytes); err != nil {
		return err
	}
	if err := ValidateLabels(j.Labels); err != nil {
		return err
	}
	switch {
	case j.Priority < -100 || j.Priority > 100:
		return fmt.Errorf("priority: %d is not between -100 and 100", j.Priority)
	case j.Timeout != 0 && (j.Timeout < Duration(time.Millisecond) || j.Timeout > Duration(MaxTimeout)):
		return fmt.Errorf("timeout: %s is not between 1ms and %s", time.Duration(j.Timeout), MaxTimeout)
	case j.AttemptLimit < 0 || j.AttemptLimit > MaxAttemptLimit:
		return fmt.Errorf("attempt_limit: %d is not between 1 and %d", j.AttemptLimit, MaxAttemptLimit)
	case j.Retries < 0 || j.Retries > MaxRetries:
		return fmt.Errorf("retries: %d is not between 0 and %d", j.Retries, MaxRetries)
	case j.AttemptLimit != 0 && j.Retries >= j.AttemptLimit:
		return fmt.Errorf("retries: %d retries need an attempt_limit above %d, not %d", j.Retries, j.Retries, j.AttemptLimit)
	}
	return j.validateOutputs()
}

func (j JobSpec) validateOutputs() error {
	if len(j.Outputs) > MaxOutputs {
		return fmt.Errorf("outputs: %d entries; the limit is %d", len(j.Outputs), MaxOutputs)
	}
	seen := make(map[string]bool, len(j.Outputs))
	for i, o := range j.Outputs {
		switch {
		case !ValidArtifactName(o.Name):
			return fmt.Errorf("outputs[%d].name: %.140q must be 1 to %d letters, digits or any of . _ -", i, o.Name, MaxName)
		case seen[o.Name]:
			return fmt.Errorf("outputs[%d].name: %q is already used", i, o.Name)
		case o.Image && o.Path != o.Name:
			return fmt.Errorf("outputs[%d].path: an image output has no path; leave it out, and push the image to $%s", i, ImageVariable)
		case o.Image && slices.ContainsFunc(j.Outputs[:i],
			func(other Output) bool { return other.Image && ImageVariableOf(other.Name) == ImageVariableOf(o.Name) }):
			return fmt.Errorf("outputs[%d].name: another image also uses $%s; rename one", i, ImageVariableOf(o.Name))
		case len(o.Path) > MaxOutputPath:
			return fmt.Errorf("outputs[%d].path: %d bytes; the limit is %d", i, len(o.Path), MaxOutputPath)
		case !fs.ValidPath(o.Path) || strings.HasPrefix(o.Path, "~/") || strings.ContainsFunc(o.Path, isUnprintable) || strings.Contains(o.Path, "\\"):
			return fmt.Errorf("outputs[%d].path: %.140q is not a clean path below the working directory; write it like dist/app", i, o.Path)
		case o.IsPattern() && !doublestar.ValidatePattern(o.Path):
			return fmt.Errorf("outputs[%d].path: the pattern %.140q has an unclosed [ or {", i, o.Path)
		case o.When != "" && o.When != Always:
			return fmt.Errorf("outputs[%d].when: %.40q is neither %q nor %q", i, o.When, OnSuccess, Always)
		}
		seen[o.Name] = true
	}
	return nil
}

// ValidArtifactName reports whether s may name an output. Such names appear in URLs and file names.
func ValidArtifactName(s string) bool {
	return IsPlain(s, MaxName) && !strings.ContainsAny(s, "/:=") && s != "." && s != ".."
}

func (j JobSpec) validateSteps() error {
	switch {
	case len(j.Steps) == 0 && len(j.Argv) == 0:
		return errors.New("argv: the program to run is missing; give run, argv or steps")
	case len(j.Steps) == 0:
		return argv("argv", j.Argv)
	case len(j.Argv) > 0:
		return errors.New("argv: a job may have argv or steps, not both")
	case len(j.Steps) > MaxSteps:
		return fmt.Errorf("steps: %d entries; the limit is %d", len(j.Steps), MaxSteps)
	}
	total := 0
	for i, s := range j.Steps {
		if s.Name != "" {
			if err := ValidateName("name", s.Name); err != nil {
				return fmt.Errorf("steps[%d].%w", i, err)
			}
		}
		if err := argv("argv", s.Argv); err != nil {
			return fmt.Errorf("steps[%d].%w", i, err)
		}
		for _, a := range s.Argv {
			total += len(a)
		}
	}
	if total > MaxArgumentBytes {
		return fmt.Errorf("steps: %d bytes of arguments; the limit is %d", total, MaxArgumentBytes)
	}
	return nil
}

func argv(field string, argv []string) error {
	if len(argv) == 0 || argv[0] == "" {
		return fmt.Errorf("%s: the program to run is missing", field)
	}
	return texts(field, argv, MaxArguments, MaxArgumentBytes)
}

// ValidateLabels returns an error if the labels are invalid.
func ValidateLabels(labels []string) error {
	if len(labels) > MaxLabels {
		return fmt.Errorf("labels: %d entries; the limit is %d", len(labels), MaxLabels)
	}
	for _, l := range labels {
		if !IsPlain(l, MaxLabel) {
			return fmt.Errorf("labels: %q must be 1 to %d letters, digits or any of . _ - / : =", l, MaxLabel)
		}
	}
	return nil
}

func ValidateName(field, s string) error {
	if s == "" {
		return fmt.Errorf("%s: the value is missing; give 1 to %d bytes", field, MaxName)
	}
	if len(s) > MaxName {
		return fmt.Errorf("%s: %d bytes; the limit is %d", field, len(s), MaxName)
	}
	if strings.ContainsFunc(s, isUnprintable) {
		return fmt.Errorf("%s: %q has a control character or is not UTF-8", field, s)
	}
	return nil
}

func isUnprintable(r rune) bool { return r == utf8.RuneError || r < ' ' || r == 0x7f }

func texts(field string, all []string, count, size int) error {
	if len(all) > count {
		return fmt.Errorf("%s: %d entries; the limit is %d", field, len(all), count)
	}
	total := 0
	for _, s := range all {
		total += len(s)
		// PostgreSQL cannot store invalid UTF-8 or NUL, and exec cannot pass a NUL either.
		if !utf8.ValidString(s) || strings.ContainsRune(s, 0) {
			return fmt.Errorf("%s: %.64q is not UTF-8 or contains a NUL", field, s)
		}
	}
	if total > size {
		return fmt.Errorf("%s: %d bytes; the limit is %d", field, total, size)
	}
	return nil
}

// IsPlain reports whether s is non-empty, is at most "limit" bytes long, and has only characters that never need quoting.
func IsPlain(s string, limit int) bool {
	return s != "" && len(s) <= limit && strings.IndexFunc(s, isNotNameRune) < 0
}

func isNotNameRune(r rune) bool {
	return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._-/:=", r))
}

// Output is a declared output of a job: files below its working directory that are kept.
// One that is missing fails the job.
type Output struct {
	Name string `json:"name" cbor:"1,keyasint"`           // unique within the job
	Path string `json:"path,omitempty" cbor:"2,keyasint"` // a file, directory or glob pattern; relative and slash-separated
	When When   `json:"when,omitempty" cbor:"-"`          // when the output is stored; "" means OnSuccess
	// If Image is true, the output is the container image that the job pushes to $FORGEYARD_IMAGE, and has no path.
	Image bool `json:"image,omitempty" cbor:"3,keyasint,omitempty"`
}

// IsPattern reports whether o.Path is clearly a glob pattern, because it contains *, ? or {. Square
// brackets do not count, because directory names such as [id] are common.
func (o Output) IsPattern() bool { return strings.ContainsAny(o.Path, "*?{") }

// When is the condition under which an output is kept or a job runs.
type When string

// These are the values of When.
const (
	OnSuccess When = "success"
	Always    When = "always"  // keeps an output even after a failure or timeout; runs a job whatever its dependencies' results
	OnFailure When = "failure" // OnFailure runs a job if one of its direct or indirect dependencies has failed. It is valid only for jobs.
)
