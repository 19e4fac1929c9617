// An idle Raft leader delays its empty AppendEntries calls. This file tests that a new log entry does not have to wait behind them.

package bubble

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestCommitIsNotDelayedOnAnIdleLeader(t *testing.T) {
	sample.Long(t)
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := New(t, db, 3, 4)
		leader := f.leader()
		f.pass(3 * time.Second)

		for range 5 {
			f.pass(700 * time.Millisecond)
			begun := time.Now()
			_, err := leader.Coordination().LinearizableView(t.Context())
			require.NoError(t, err)
			require.Less(t, time.Since(begun), 50*time.Millisecond, "an entry waited behind a repeat")
		}
	})
}
