// This file tests which failures are retried, and for how long, in virtual time.

package envops

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
)

func TestOnlyAnOutageIsRetriedAndNotForEver(t *testing.T) {
	for failure, wait := range map[error]time.Duration{
		&client.Error{}: PollPatience, &client.Error{Status: 503}: PollPatience, &client.Error{Status: 409}: 0, errors.New("no file"): 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			require.ErrorIs(t, Retry(t.Context(), func() error { return failure }), failure)
			require.Equal(t, wait, time.Since(began).Truncate(time.Second))
		})
	}
}

func TestAwaitOutlastsRepeatedOutagesAndPrintsEachStatusOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads, notes := 0, 0
		read := func(ctx context.Context) (int, error) {
			if reads++; reads%5 != 0 {
				<-ctx.Done()
				return 0, &client.Error{}
			}
			return reads, nil
		}
		last, err := Await(t.Context(), func(string, ...any) { notes++ }, read, func(n int) (bool, string, error) { return n == 20, "waiting", nil })
		require.NoError(t, err)
		require.Equal(t, []int{20, 1}, []int{last, notes})
	})
}

func TestAFailureSkipsOnlyTheTurnsThatDependOnIt(t *testing.T) {
	turns, ran := append(Independent([]string{"db", "blog"}), Turn{"shop", []string{"db"}}), make([]bool, 3)
	err := InTurns(t.Context(), turns, func(i int) error {
		ran[i] = true
		return []error{errors.New("no snapshot"), nil, nil}[i]
	})
	require.Regexp(t, "db: no snapshot; shop: skipped", err)
	require.Equal(t, []bool{true, true, false}, ran)
}
