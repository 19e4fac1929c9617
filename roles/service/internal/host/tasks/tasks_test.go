// This file tests that a host obtains permission for a command, and runs it at most once. The host
// must keep reporting the result until the coordinator's order no longer lists the command.

package tasks

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// world is a fake of both the daemon and the machine. Requests for permission to run a task fail with
// each error in `claims` in turn, and then succeed. Running the task returns `result`.
type world struct {
	claims []error
	takes  time.Duration
	result error

	nonces map[string]bool
	runs   int
}

func (w *world) Claim(_ context.Context, _ string, c wire.Claim) (g wire.ClaimedCommand, err error) {
	if w.nonces[c.Nonce] = true; len(w.claims) > 0 {
		err, w.claims = w.claims[0], w.claims[1:]
	}
	return wire.ClaimedCommand{Task: "dump", ExecRequest: model.ExecRequest{Timeout: model.Duration(time.Minute)}}, err
}

func (w *world) Run(ctx context.Context, _ model.Revision, _ process.Command, _ *output.Tail) error {
	w.runs++
	select {
	case <-time.After(w.takes):
		return w.result
	case <-ctx.Done():
		return process.ExitError{Code: 143, Signal: "terminated"}
	}
}

func TestCommandReportsHowItFinished(t *testing.T) {
	keyless := slices.Repeat([]error{uplink.Refusal{Reason: "no key", Undecryptable: true, NoKey: true}}, 1000)
	for name, c := range map[string]struct {
		world  world
		state  model.CommandState
		reason string
		runs   int
	}{
		"succeeds":           {world{}, model.CommandSucceeded, "", 1},
		"fails":              {world{result: process.ExitError{Code: 3}}, model.CommandFailed, "exit status 3", 1},
		"takes too long":     {world{takes: time.Hour}, model.CommandFailed, "it did not end within 1m0s", 1},
		"the link breaks":    {world{claims: []error{uplink.ErrLost, uplink.Refusal{Temporary: true}}}, model.CommandSucceeded, "", 1},
		"the key returns":    {world{claims: keyless[:5]}, model.CommandSucceeded, "", 1},
		"the key stays away": {world{claims: keyless}, model.CommandFailed, "its secrets cannot be fetched: no key", 0},
		"was started before": {world{claims: []error{uplink.Refusal{}}}, model.CommandLost, "the host or its keeper restarted while it ran", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, loop := &c.world, eventloop.New(t.Context())
				w.nonces = map[string]bool{}
				log := slog.New(slog.NewTextHandler(t.Output(), nil))
				s := NewSet(Config{Environment: "shop/prod", Loop: loop, Daemon: w, Runner: w, Logger: log})
				pass := func() { s.Sync([]string{"1"}, &wire.Instance{}, false) }
				for loop.Settle(pass); len(s.Ended()) == 0; loop.Settle(pass) {
					loop.Next()
				}
				synctest.Wait()
				require.Len(t, s.Reports(), 1)
				require.Equal(t, c.state, s.Reports()[0].State)
				require.Equal(t, c.reason, s.Reports()[0].Reason)
				require.Equal(t, c.runs, w.runs)
				require.Len(t, w.nonces, 1, "a repeated claim is the same claim")
				s.Sync(nil, &wire.Instance{}, false)
				require.Empty(t, s.Reports())
			})
		})
	}
}

func TestRunningCommandCanBeCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, loop := &world{takes: time.Hour, nonces: map[string]bool{}}, eventloop.New(t.Context())
		s, cancel := NewSet(Config{Environment: "shop/prod", Loop: loop, Daemon: w, Runner: w}), wire.StreamRequest{Command: "1", CancelBy: "an operator"}
		require.False(t, s.Answer(t.Context(), cancel).Cancelled, "it has not started")
		s.Sync([]string{"1"}, &wire.Instance{}, false)
		loop.Next()
		synctest.Wait()
		require.True(t, s.Answer(t.Context(), cancel).Cancelled)
		loop.Next()
		require.Equal(t, model.CommandFailed, s.Ended()[0].State)
		require.Equal(t, "it was cancelled by an operator", s.Ended()[0].Reason)
	})
}
