// This file defines the conditions, concurrency groups and reruns that decide when jobs start.

package model

import (
	"fmt"
	"slices"
)

// Concurrency lets only one run of a group run at a time, in the order of submission.
type Concurrency struct {
	Group  string `json:"group"`            // the group's name; runs in the same group wait for each other
	Cancel bool   `json:"cancel,omitempty"` // this run cancels the group's earlier ones
}

// RerunRequest is the optional body of POST /v1/runs/{id}/rerun and POST /v1/builds/{id}/rerun. Without fields every job is repeated.
type RerunRequest struct {
	Failed bool     `json:"failed,omitempty"` // repeat the jobs that did not succeed, and those that wait for them
	Jobs   []string `json:"jobs,omitempty"`   // repeat these jobs, and those that wait for them; the name of a matrix means all its jobs
}

// Partial reports whether the request leaves jobs out.
func (r RerunRequest) Partial() bool { return r.Failed || len(r.Jobs) > 0 }

// Validate returns an error if the request is invalid.
func (r RerunRequest) Validate() error {
	if len(r.Jobs) > MaxJobs {
		return fmt.Errorf("jobs: %d entries; the limit is %d", len(r.Jobs), MaxJobs)
	}
	for i, name := range r.Jobs {
		if err := ValidateName(fmt.Sprintf("jobs[%d]", i), name); err != nil {
			return err
		}
	}
	return nil
}

// Rerun names the run that a new one repeats. The zero value means none.
type Rerun struct {
	Of string `json:"of"`
	RerunRequest
}

// Waits lists the jobs that must end before this one starts.
func (j JobSpec) Waits() []string { return slices.Concat(j.Needs, j.After) }

func (c *Concurrency) validate() error {
	if c == nil {
		return nil
	}
	return ValidateName("concurrency.group", c.Group)
}

func (j JobSpec) validateWhen() error {
	if j.When != "" && j.When != Always && j.When != OnFailure {
		return fmt.Errorf("when: %.40q is not %s, %s or %s; to limit a job to branches or events, use the key `only`", j.When, OnSuccess, OnFailure, Always)
	}
	return nil
}

// orderFinalJobs adds dependencies so that final jobs run last. A final job is one that has a `when` condition
// but declares no dependencies. It waits for all non-final jobs, except those that depend on a final job.
func orderFinalJobs(jobs []JobSpec) {
	final := map[string]bool{}
	for _, j := range jobs {
		if j.When != "" && len(j.Needs)+len(j.After) == 0 {
			final[j.Name] = true
		}
	}
	if len(final) == 0 {
		return
	}
	later := WithDependents(jobs, final)
	var rest []string
	for _, j := range jobs {
		if !later[j.Name] {
			rest = append(rest, j.Name)
		}
	}
	slices.Sort(rest)
	for i := range jobs {
		if final[jobs[i].Name] {
			jobs[i].After = rest
		}
	}
}

// WithDependents returns the named jobs, and all jobs that depend on them directly or indirectly.
func WithDependents(jobs []JobSpec, names map[string]bool) map[string]bool {
	dependents := map[string][]string{}
	for _, j := range jobs {
		for _, need := range j.Waits() {
			dependents[need] = append(dependents[need], j.Name)
		}
	}
	all := map[string]bool{}
	var add func(name string)
	add = func(name string) {
		if !all[name] {
			all[name] = true
			for _, d := range dependents[name] {
				add(d)
			}
		}
	}
	for name := range names {
		add(name)
	}
	return all
}

// InMatrix reports whether the two names are equal, or the first is a matrix expansion of the second.
// For example, "test (linux, 1.26)" is an expansion of "test".
func InMatrix(job, name string) bool {
	return job == name || len(job) > len(name)+2 && job[:len(name)+2] == name+" (" && job[len(job)-1] == ')'
}
