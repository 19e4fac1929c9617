// This file tests the decisions that need only the names in a bucket.

package pglog

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

func piece(start, end Position, at time.Time) object {
	return object{start: start, end: end, time: at, timeline: firstTimeline}
}

func TestExpiryKeepsAWeekAndTheHistoriesOfOthers(t *testing.T) {
	store, today := newBucket(t), time.Date(2027, 1, 31, 0, 0, 0, 0, time.UTC)
	day := func(n int) time.Time { return today.AddDate(0, 0, n-30) }
	e := Expiry{Store: store, Cutoff: today.Add(-Retention), Bases: map[Base]Owner{}}
	// write stores a piece for each day, and a base for every third.
	write := func(history string, from, to int, owner Owner) {
		for n := from; n <= to; n++ {
			s, start := shelf{store: store, history: history}, Position(100*n)
			require.NoError(t, s.put(t.Context(), "", pieces, piece(start, start+100, day(n+1)), nil))
			if (n-from)%3 == 0 {
				require.NoError(t, s.put(t.Context(), "", labels, piece(start, start+10, day(n)), nil))
				e.Bases[Base{History: history, Start: start}] = owner
			}
		}
	}
	write("live", 10, 29, Self)
	write("undone", 1, 9, Self)
	write("lost", 1, 9, Ancestor)
	write("original", 1, 29, Ancestor)
	write("rehearsal", 1, 2, Stranger)
	for history, at := range map[string]time.Time{"failed": day(1), "beginning": noTime} {
		require.NoError(t, shelf{store: store, history: history}.put(t.Context(), "", pieces, piece(0, 1, at), nil))
	}
	e.Forget = func(bases []Base) error {
		for _, b := range bases {
			delete(e.Bases, b)
		}
		return nil
	}
	require.NoError(t, e.Run(t.Context()))

	left, bases := map[string]int{}, map[string]int{}
	for history, err := range store.List(t.Context(), "", "") {
		require.NoError(t, err)
		found, err := shelf{store: store, history: history}.list(t.Context(), pieces, 0, nil)
		require.NoError(t, err)
		if len(found) > 0 {
			left[history] = len(found)
		}
	}
	for b := range e.Bases {
		bases[b.History]++
	}
	require.Equal(t, map[string]int{"live": 8, "original": 29, "rehearsal": 2, "beginning": 1}, left)
	require.Equal(t, map[string]int{"live": 3, "original": 10, "rehearsal": 1}, bases)
	spans, err := survey(t, store, []Base{{"new", "live", 2500}, {"old", "live", 2200}})
	require.NoError(t, err)
	require.Equal(t, []restorepoint.Period{{History: "live", From: day(22), To: day(30)}}, spans)
}

func TestOneBaseWithAWrongDateExpiresNothing(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC) }
	for name, c := range map[string]struct {
		days    []int // the dates of the base backups, the last of which is the clock's
		expired int
	}{
		"a steady clock":             {[]int{1, 2, 3, 9, 10}, 2},
		"the clock is a year ahead":  {[]int{3, 4, 8, 9, 375}, 0},
		"it was a year behind":       {[]int{3, 4, -360, 9, 10}, 0},
		"it was ahead a week before": {[]int{1, 367, 3, 9, 10}, 2},
	} {
		s := shelf{store: newBucket(t), history: "live"}
		e := Expiry{Store: s.store, Bases: map[Base]Owner{}}
		var taken []time.Time
		for i, n := range c.days {
			start := Position(100 * (i + 1))
			require.NoError(t, s.put(t.Context(), "", labels, piece(start, start+10, day(n)), nil))
			e.Bases[Base{History: s.history, Start: start}], taken = Self, append(taken, day(n))
		}
		var expired []Base
		e.Cutoff = cutoffAt(taken[len(taken)-1], taken)
		e.Forget = func(bases []Base) error { expired = bases; return nil }
		require.NoError(t, e.Run(t.Context()))
		require.Len(t, expired, c.expired, name)
	}
}

func TestChainCoversExactlyTheBytesBeforeTheFirstGap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var all []object
		var stored [60]bool
		for range random.IntN(15) {
			start := random.IntN(40)
			end := start + random.IntN(15)
			all = append(all, object{start: Position(start), end: Position(end)})
			for i := start; i < end; i++ {
				stored[i] = true
			}
		}
		from := random.IntN(10)
		end := from
		for stored[end] {
			end++
		}
		slices.SortFunc(all, func(a, b object) int { return cmp.Compare(a.end, b.end) })
		c, at := (&inventory{pieces: all}).chainFrom(Position(from)), Position(from)
		require.EqualValues(t, end, c.end)
		for _, p := range c.pieces {
			require.True(t, p.start <= at && at < p.end)
			at = p.end
		}
	}
}

func TestOnlyOurOwnNamesAreObjects(t *testing.T) {
	o := piece(0x1000000, 0x1_0000_00A8, time.Date(2027, 1, 5, 14, 39, 20, 5000, time.UTC))
	require.Equal(t, "00000001000000A8-0000000001000000-20270105T143920.000005Z-1", o.name())
	parsed, ok := parseObject(o.name())
	require.True(t, ok)
	require.Equal(t, o, parsed)
	for _, name := range []string{"", ".DS_Store", o.name() + " (1)", o.name()[1:], object{start: 2, end: 1}.name()} {
		_, ok := parseObject(name)
		require.False(t, ok, name)
	}
}
