// This file tests that a followed release's service.yaml cannot take the daemons down one after the other.

package services

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// followed waits until the rollout of a followed version has finished in the given state.
func (w *world) followed(version string, state model.State) model.Rollout {
	var l model.RolloutList
	w.Await("the rollout is requested", func() bool {
		_, err := w.via.Ask(w.t.Context(), http.MethodGet, envPath+"/rollouts", nil, nil, &l)
		return err == nil && len(l.Rollouts) > 0 && l.Rollouts[0].Version == version
	})
	return w.ends(l.Rollouts[0], state)
}

func TestFollowedFileThatExpandsOrMakesDaemonsExitIsRefused(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.follow(func(*model.Settings) {})
		aliases := "x-a: &a " + strings.Repeat("x", 400_000) + "\nrun: [" + strings.Repeat("*a,", 100_000) + "]"
		require.Contains(t, w.followed(w.push(aliases), model.Refused).Reason, "expands to more than 16 MiB")

		arm := func() *trap {
			reading := &trap{phase: "reading", resume: make(chan struct{})}
			w.trap.Store(reading)
			return reading
		}
		reading, fatal := arm(), w.push(good)
		for range 2 {
			w.Await("the coordinator reads the file", reading.reached.Load)
			owner, _ := w.ActiveAbove(role, 0, w.Nodes...)
			w.via = w.Nodes[slices.IndexFunc(w.Nodes, func(n *bubble.Node) bool { return n != owner })]
			owner.Kill()
			close(reading.resume)
			reading = arm()
			require.NoError(t, owner.Start(daemon.Start{}))
		}
		reason := w.followed(fatal, model.Refused).Reason
		require.Contains(t, reason, "two attempts to read service.yaml ended with the exit of their daemon")
		require.Contains(t, reason, "FY-INPUT-003")
		require.False(t, reading.reached.Load(), "a third daemon has read the file")

		w.trap.Store(nil)
		w.followed(w.push(good+"\n# changed"), model.Live)
	})
}

func TestAttemptIsWithdrawnAfterAnOutageOfTheDatabase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.follow(func(*model.Settings) {})
		first := &trap{phase: "reading", resume: make(chan struct{})}
		second := &trap{phase: "reading", resume: make(chan struct{})}
		w.trap.Store(first)
		version := w.push(good)
		w.Await("the coordinator reads the file", first.reached.Load)
		var attempt string
		require.NoError(t, w.sql.QueryRow(t.Context(), `SELECT id FROM forge.read_attempts`).Scan(&attempt))

		w.trap.Store(second) // No later read may finish, because that would delete the attempt too.
		admit := w.refuseDatabase()
		close(first.resume)
		<-time.After(5 * time.Second)
		const remains = `SELECT count(*) FROM forge.read_attempts WHERE id = $1`
		require.Equal(t, 1, w.count(remains, attempt))
		admit()
		w.Await("the attempt is withdrawn", func() bool { return w.count(remains, attempt) == 0 })
		close(second.resume)
		w.followed(version, model.Live)
	})
}
