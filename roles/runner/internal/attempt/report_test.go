// This test checks the report for each result of an attempt.

package attempt

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestAttemptReportsItsOutcome(t *testing.T) {
	zero, three := 0, 3
	away := &transfer.TemporaryError{Err: errors.New("FY-CAS-001 away")}
	for name, c := range map[string]struct {
		end     result
		cause   error
		outcome model.Outcome // empty if the agent gives the lease back
		reason  string
	}{
		"ends well":        {end: result{Exit: executor.Exit{Code: &zero}}, outcome: model.Succeeded},
		"ends badly":       {end: result{Exit: executor.Exit{Code: &three}}, outcome: model.Failed, reason: "exit status 3"},
		"names its step":   {end: result{Exit: executor.Exit{Code: &three, Step: "build"}}, outcome: model.Failed, reason: "step build: exit status 3"},
		"dies":             {end: result{Exit: executor.Exit{Signal: "segmentation fault"}}, outcome: model.Failed, reason: "ended by signal: segmentation fault"},
		"breaks a limit":   {end: result{Exit: executor.Exit{Signal: "killed", Limit: "killed: more than 3 processes"}}, outcome: model.Failed, reason: "more than 3 processes"},
		"cannot start":     {end: result{Exit: executor.Exit{Err: errors.New("no such file")}}, outcome: model.Errored, reason: "no such file"},
		"says nothing":     {outcome: model.Errored, reason: "no exit status"},
		"leaves no output": {end: result{Exit: executor.Exit{Code: &zero, Step: "build"}, unkept: "the declared output x is missing"}, outcome: model.Failed, reason: "the declared output x is missing"},
		"time limit":       {end: result{Exit: executor.Exit{Code: &zero}}, cause: errTimeout, outcome: model.TimedOut, reason: "time limit"},
		"waits for inputs": {end: result{waited: away}, reason: "FY-CAS-001 away"},
		"waits to store":   {end: result{Exit: executor.Exit{Code: &zero}, began: true, waited: away}, outcome: model.Errored, reason: "FY-CAS-001 away"},
		"cancelled":        {end: result{Exit: executor.Exit{Signal: "killed"}}, cause: ErrCancelled, outcome: model.Cancelled, reason: "cancelled"},
		"own deadline":     {end: result{Exit: executor.Exit{Signal: "killed"}, began: true}, cause: executor.ErrDeadline, reason: "could not be extended"},
		"late, seen first": {end: result{Exit: executor.Exit{Signal: "killed", Late: true}, began: true}, reason: "could not be extended"},
		"agent stops":      {end: result{Exit: executor.Exit{Signal: "killed"}, began: true}, cause: ErrStopping, reason: "stopping"},
		"lease is another": {end: result{Exit: executor.Exit{Signal: "killed"}}, cause: executor.ErrDropped, reason: "no longer"},
	} {
		t.Run(name, func(t *testing.T) {
			c.end.cause = c.cause
			m := reportOf("l", c.end, time.Second)
			if c.outcome == "" {
				require.Nil(t, m.Complete)
				require.Contains(t, m.Release.Reason, c.reason)
				require.Equal(t, c.end.began, m.Release.Started)
				return
			}
			require.Nil(t, m.Release)
			require.Equal(t, c.outcome, m.Complete.Outcome)
			require.Contains(t, m.Complete.Reason, c.reason)
		})
	}
}
