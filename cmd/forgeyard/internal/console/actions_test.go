// This file tests that a confirmation acts once, and that no action escapes the table of testkit/suites/services.

package console

import (
	"fmt"
	"maps"
	"net/url"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
)

func TestEveryActionHasARowInTheTable(t *testing.T) {
	table, err := os.ReadFile("../../../../testkit/suites/services/consoletable_test.go")
	require.NoError(t, err)
	var covered []string
	for _, row := range regexp.MustCompile(`action: "([\w-]+)", needs:`).FindAllSubmatch(table, -1) {
		covered = append(covered, string(row[1]))
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(actions())), covered)
}

func TestSecondConfirmationWaitsForTheFirstAndGetsItsResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var memory acted
		var calls int
		alice, bob := access.NewCaller(access.ByToken, "alice", ""), access.NewCaller(access.ByToken, "bob", "")
		send := func(who access.Caller, reason string, failure error) (result, error) {
			f := form{url.Values{keyField: {"k"}, pageField: {"p"}, "reason": {reason}}}
			return memory.once(who, "stop", f, func() (result, error) {
				calls++
				<-time.After(time.Second)
				return result{Next: fmt.Sprint(calls)}, failure
			})
		}
		_, err := send(alice, "", errMoved)
		require.ErrorIs(t, err, errMoved)
		_, found := memory.ofPage(alice, "p")
		require.False(t, found, "a refusal is forgotten")

		var results [2]result
		var tapping sync.WaitGroup
		for i := range results {
			tapping.Go(func() { results[i], _ = send(alice, "", nil) })
		}
		tapping.Wait()
		require.Equal(t, [2]result{{Next: "2"}, {Next: "2"}}, results)

		_, err = send(alice, "edited after Back", nil)
		require.Equal(t, errFormUsed, err)
		_, found = memory.ofPage(bob, "p")
		require.False(t, found)
		theirs, _ := send(bob, "", nil)
		require.Equal(t, "3", theirs.Next, "a key belongs to its sender")
	})
}
