// Package operation runs a command of several steps that may be interrupted, such as an upgrade or a restore.
//
// Every operation follows one sequence: lock, observe, plan, show, confirm, and then run named steps.
// Repeating the command continues an interrupted operation, because it observes and plans again. If the fleet cannot
// show what a step has done, the step saves that itself, and Observe reads it as one of the facts.
// A step must be safe to repeat, because the command may be killed at any moment.
package operation

import "context"

// Operation describes a command that observes facts of type F, and decides on a plan of type P.
// Observe, Plan and Steps are required.
type Operation[F, P any] struct {
	// Lock excludes other commands until the operation returns, so that they cannot outdate its plan.
	Lock func(context.Context) (unlock func(), err error)
	// Observe gathers the facts. It changes nothing that a refusal would have to take back.
	Observe func(context.Context) (F, error)
	// Plan is a pure function. Its error is a refusal.
	Plan func(F) (P, error)
	// Show tells the user what the plan will do, and what it will discard.
	Show func(P) error
	// Confirm returns an error unless the plan may run.
	Confirm func(context.Context, P) error
	// Steps lists the steps that remain, in order.
	Steps func(P) []Step
	// Note reports the failures of steps that Run does not return.
	Note func(format string, args ...any)
}

// Decide returns the plan without locking or running anything, as a dry run needs.
func (o Operation[F, P]) Decide(ctx context.Context) (plan P, err error) {
	facts, err := o.Observe(ctx)
	if err != nil {
		return plan, err
	}
	return o.Plan(facts)
}

// Run carries the operation out. Once ctx is cancelled, it starts no further step.
func (o Operation[F, P]) Run(ctx context.Context) error {
	if o.Lock != nil {
		unlock, err := o.Lock(ctx)
		if err != nil {
			return err
		}
		defer unlock()
	}
	plan, err := o.Decide(ctx)
	if err == nil && o.Show != nil {
		err = o.Show(plan)
	}
	if err == nil && o.Confirm != nil {
		err = o.Confirm(ctx, plan)
	}
	if err != nil {
		return err
	}
	return o.runSteps(ctx, o.Steps(plan))
}

// runSteps returns the first error that a step's OnFailure does not tolerate.
func (o Operation[F, P]) runSteps(ctx context.Context, steps []Step) (failure error) {
	for _, step := range steps {
		trace(ctx, step)
		if err := ctx.Err(); err != nil {
			return err
		}
		switch err := step.Do(ctx); {
		case err == nil:
		case step.OnFailure == Stop:
			return err
		case ctx.Err() != nil: // An interruption is never tolerated, or the last step would turn it into a success.
			return ctx.Err()
		case step.OnFailure == Continue && failure == nil:
			failure = err
		case step.OnFailure != Ignore && o.Note != nil:
			o.Note("%v", err)
		}
	}
	return failure
}
