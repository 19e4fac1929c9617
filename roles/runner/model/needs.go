// This file validates the dependencies between a run's jobs.

package model

import (
	"fmt"
	"slices"
	"strings"
)

// MaxInputBytes limits the space that a job's list of inputs takes in a job offer. Each input counts
// with the lengths of its name and path, plus inputEnvelope.
const MaxInputBytes = 96 << 10

// inputEnvelope is the overhead of each input in a job offer message, in bytes. It covers the input's digest and encoding.
const inputEnvelope = 96

// validateNeeds refuses dependencies that cannot be satisfied, and two inputs of one job with the same path. at maps
// job names to indexes.
func (s RunSpec) validateNeeds(at map[string]int) error {
	for i, j := range s.Jobs {
		if len(j.Needs) > MaxNeeds {
			return fmt.Errorf("jobs[%d].needs: %d entries; the limit is %d", i, len(j.Needs), MaxNeeds)
		}
		if err := j.validateAfter(at); err != nil {
			return fmt.Errorf("jobs[%d].%w", i, err)
		}
		from := map[string]string{} // maps each input path to the job that provides it
		inputs, size := 0, 0        // These count the job's inputs, and the bytes that listing them adds to the job offer that an agent receives.
		for k, need := range j.Needs {
			n, known := at[need]
			switch {
			case !known:
				return fmt.Errorf("jobs[%d].needs: %.140q is not a job of this run", i, need)
			case n == i:
				return fmt.Errorf("jobs[%d].needs: %q needs itself", i, j.Name)
			case slices.Contains(j.Needs[:k], need):
				return fmt.Errorf("jobs[%d].needs: %q is listed twice", i, need)
			}
			for _, o := range s.Jobs[n].Outputs {
				o.Path = o.cleanPath()
				if other, taken := from[o.Path]; taken && other != need {
					return fmt.Errorf("jobs[%d].needs: %q and %q both put an output at %q", i, other, need, o.Path)
				}
				from[o.Path] = need
				inputs++
				size += len(need) + len(o.Name) + len(o.Path) + inputEnvelope
			}
		}
		if inputs > MaxInputs || size > MaxInputBytes {
			return fmt.Errorf("jobs[%d].needs: the needed jobs together produce %d outputs (%d bytes of names); the limit is %d outputs (%d bytes)",
				i, inputs, size, MaxInputs, MaxInputBytes)
		}
	}
	if c := cycle(s.Jobs, at); c != nil {
		return fmt.Errorf("jobs[%d].needs: %s form a dependency cycle", c[0], chain(s.Jobs, c))
	}
	return nil
}

func (j JobSpec) validateAfter(at map[string]int) error {
	seen := map[string]bool{}
	for _, name := range j.After {
		switch _, known := at[name]; {
		case !known:
			return fmt.Errorf("after: %.140q is not a job of this run", name)
		case seen[name] || slices.Contains(j.Needs, name):
			return fmt.Errorf("after: %q is listed twice, or is also listed under `needs`", name)
		}
		seen[name] = true
	}
	return nil
}

// cycle returns the indexes of jobs that form a dependency cycle, with the first repeated at the end, or nil if there
// is none.
func cycle(jobs []JobSpec, at map[string]int) []int {
	const (
		fresh = iota
		open  // The job is on the current path of the depth-first search.
		done
	)
	mark := make([]uint8, len(jobs))
	var path []int
	var walk func(i int) []int
	walk = func(i int) []int {
		mark[i] = open
		path = append(path, i)
		for _, need := range jobs[i].Waits() {
			switch n := at[need]; mark[n] {
			case open:
				return append(slices.Clone(path[slices.Index(path, n):]), n)
			case fresh:
				if c := walk(n); c != nil {
					return c
				}
			}
		}
		mark[i] = done
		path = path[:len(path)-1]
		return nil
	}
	for i := range jobs {
		if mark[i] == fresh {
			if c := walk(i); c != nil {
				return c
			}
		}
	}
	return nil
}

// maxChain limits how many jobs of a cycle an error lists.
const maxChain = 12

func chain(jobs []JobSpec, c []int) string {
	var names []string
	for k, i := range c {
		if k == maxChain && len(c) > maxChain+1 {
			names = append(names, fmt.Sprintf("(%d more)", len(c)-1-maxChain), jobs[c[len(c)-1]].Name)
			break
		}
		names = append(names, jobs[i].Name)
	}
	return strings.Join(names, " → ")
}

// MaxInputs limits the number of input artifacts in one offer.
const MaxInputs = 512
