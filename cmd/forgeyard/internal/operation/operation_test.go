// These tests check the order of an operation's stages, and what a failure or an interruption of each does.

package operation

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var errStage = errors.New("the stage has failed")

// logged returns an operation with the steps a and b, which appends each stage to log.
func logged(log *[]string, failing string, onFailure OnFailure) Operation[int, int] {
	stage := func(name string) error {
		*log = append(*log, name)
		if name == failing {
			return errStage
		}
		return nil
	}
	step := func(name Name) Step {
		return Step{Name: name, OnFailure: onFailure, Do: func(context.Context) error { return stage(string(name)) }}
	}
	return Operation[int, int]{
		Lock:    func(context.Context) (func(), error) { return func() { _ = stage("unlock") }, stage("lock") },
		Observe: func(context.Context) (int, error) { return 0, stage("observe") },
		Plan:    func(int) (int, error) { return 0, stage("plan") },
		Show:    func(int) error { return stage("show") },
		Confirm: func(context.Context, int) error { return stage("confirm") },
		Steps:   func(int) []Step { return []Step{step("a"), step("b")} },
		Note:    func(string, ...any) { _ = stage("note") },
	}
}

func TestStagesRunInOrderUntilOneFails(t *testing.T) {
	const confirmed = "lock observe plan show confirm "
	for _, c := range []struct {
		failing   string
		onFailure OnFailure
		want      string
		err       error
	}{
		{"", Stop, confirmed + "a b unlock", nil},
		{"lock", Stop, "lock", errStage},
		{"observe", Stop, "lock observe unlock", errStage},
		{"plan", Stop, "lock observe plan unlock", errStage},
		{"show", Stop, "lock observe plan show unlock", errStage},
		{"confirm", Stop, confirmed + "unlock", errStage},
		{"a", Stop, confirmed + "a unlock", errStage},
		{"a", Continue, confirmed + "a b unlock", errStage},
		{"a", Warn, confirmed + "a note b unlock", nil},
		{"a", Ignore, confirmed + "a b unlock", nil},
	} {
		var log []string
		require.Equal(t, c.err, logged(&log, c.failing, c.onFailure).Run(t.Context()), c.want)
		require.Equal(t, c.want, strings.Join(log, " "))
	}
}

func TestInterruptedOperationStartsNoFurtherStep(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var log []string
	err := logged(&log, "", Stop).Run(WithTrace(ctx, func(s Step) {
		if s.Name == "b" {
			cancel()
		}
	}))
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, "lock observe plan show confirm a unlock", strings.Join(log, " "))
}

func TestInterruptionOfAnOptionalLastStepIsNoSuccess(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := logged(new([]string), "", Stop)
	o.Steps = func(int) []Step {
		return []Step{{OnFailure: Warn, Do: func(context.Context) error {
			cancel()
			return errStage
		}}}
	}
	require.ErrorIs(t, o.Run(ctx), context.Canceled)
}
