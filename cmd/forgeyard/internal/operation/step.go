// This file defines the steps of an operation.

package operation

import (
	"context"
	"strings"
)

// Name identifies a kind of step, such as "load-database".
type Name string

// OnFailure says what happens when a step fails.
type OnFailure int

// These are the values of OnFailure.
const (
	Stop     OnFailure = iota // Stop fails the operation at once.
	Continue                  // Continue runs the remaining steps, and then fails the operation.
	Warn                      // Warn only reports the failure.
	Ignore                    // Ignore is for a step that a later one repeats.
)

// Step is one action of an operation. It must be safe to repeat.
type Step struct {
	Name      Name
	Target    string // Target is the machine or environment on which the step acts, if there is one.
	Do        func(context.Context) error
	OnFailure OnFailure
}

// String returns the step's name and target.
func (s Step) String() string { return strings.TrimSpace(string(s.Name) + " " + s.Target) }

// Steps is a list of steps, in order.
type Steps []Step

// Add appends a step whose failure stops the operation. target may be "".
func (s *Steps) Add(name Name, target string, do func(context.Context) error) {
	*s = append(*s, Step{Name: name, Target: target, Do: do})
}

// AddIf is like Add, but does nothing unless the step is needed.
func (s *Steps) AddIf(needed bool, name Name, target string, do func(context.Context) error) {
	if needed {
		s.Add(name, target, do)
	}
}

// AddEach appends one step for each of the targets.
func (s *Steps) AddEach(name Name, targets []string, do func(ctx context.Context, target string) error) {
	for _, target := range targets {
		s.Add(name, target, func(ctx context.Context) error { return do(ctx, target) })
	}
}

type traceKey struct{}

// WithTrace returns a context under which every operation, nested ones included, calls before ahead of each step.
// If before cancels the context, that step does not run. Tests use this to interrupt a command at each of its steps.
func WithTrace(ctx context.Context, before func(Step)) context.Context {
	return context.WithValue(ctx, traceKey{}, before)
}

func trace(ctx context.Context, step Step) {
	if before, ok := ctx.Value(traceKey{}).(func(Step)); ok {
		before(step)
	}
}
