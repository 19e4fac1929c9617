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
