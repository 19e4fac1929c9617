// This file tests what a recovered fleet concludes from the mark of the fleet before it.

package identity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// timedMarks answers by the time that has passed since the check began.
type timedMarks struct {
	Marks
	began time.Time
	at    func(time.Duration) (int, error)
}

func (m timedMarks) Get(context.Context, string) ([]byte, error) {
	renewals, err := m.at(time.Since(m.began))
	return fmt.Append(nil, renewals), err
}

func TestRecoveryGoesOnOnlyIfTheOldFleetIsKnownToBeGone(t *testing.T) {
	renewedEvery := func(period time.Duration) func(time.Duration) (int, error) {
		return func(now time.Duration) (int, error) { return int(now / period), nil }
	}
	failing := func(from, until time.Duration, err error) func(time.Duration) (int, error) {
		return func(now time.Duration) (int, error) {
			if now >= from && now < until {
				return 1, err
			}
			return 0, nil
		}
	}
	living, missing := renewedEvery(RenewEvery), failing(0, time.Hour, ErrNoMark)
	slow := renewedEvery(2 * (RenewEvery + RenewWithin))
	away := errors.New("503")
	ours := dumps.Owner{Environment: "db/production", Fleet: "fleet", Generation: 2}
	old := dumps.Owner{Environment: ours.Environment, Fleet: ours.Fleet, Generation: 1}
	joined := wire.IdentityCheck{Applications: []wire.Application{{Runs: true}}}
	for name, c := range map[string]struct {
		owner   dumps.Owner
		mark    func(time.Duration) (int, error)
		check   wire.IdentityCheck
		refused bool
	}{
		"it lives":                       {owner: old, mark: living, refused: true},
		"it lives, and a renewal fails":  {owner: old, mark: slow, refused: true},
		"it lives in our generation":     {owner: ours, mark: living, refused: true},
		"it is lost":                     {owner: old, mark: renewedEvery(time.Hour)},
		"it is lost, and a read fails":   {owner: old, mark: failing(time.Second, 10*time.Second, away)},
		"the bucket goes away":           {owner: old, mark: failing(time.Second, time.Hour, away), refused: true},
		"it has never had a mark":        {owner: old, mark: missing, refused: true},
		"we have written the id":         {owner: ours, mark: missing},
		"the database is a new one":      {mark: living},
		"a move has stopped it":          {owner: old, mark: missing, check: wire.IdentityCheck{OldFleetIsOff: true}},
		"its hosts have joined this one": {owner: old, mark: living, check: joined},
	} {
		synctest.Test(t, func(t *testing.T) {
			marks := timedMarks{began: time.Now(), at: c.mark}
			check := Check{
				IdentityCheck: c.check, Owner: ours, Revision: model.Revision{External: &model.External{}},
				Log: io.Discard, OpenMarks: func() (Marks, error) { return marks, nil },
			}
			err := check.refuseLivingOwner(t.Context(), c.owner)
			if c.refused {
				require.ErrorAs(t, err, new(Dispute), name)
			} else {
				require.NoError(t, err, name)
			}
			require.Less(t, time.Since(marks.began), 90*time.Second, name)
		})
	}
}
