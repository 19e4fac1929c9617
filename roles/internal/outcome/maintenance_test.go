// This file tests which maintenance periods block a gated promotion.

package outcome

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPromotionGateRequiresAWatchPeriodWithoutMaintenance(t *testing.T) {
	at := func(seconds int) time.Time { return time.Unix(int64(1e9+seconds), 0) }
	for name, c := range map[string]struct {
		periods []Period
		// now is the current time, and replaced is when a later rollout took over. Both are in seconds since
		// the rollout went live. Its watch lasts 30 s.
		now, replaced int
		hidden        bool
	}{
		"no maintenance":                {nil, 31, 0, false},
		"it ended before the rollout":   {[]Period{{at(-90), at(-1)}}, 31, 0, false},
		"it began after the watch":      {[]Period{{Since: at(30)}}, 90, 0, false},
		"it began during the watch":     {[]Period{{Since: at(29)}}, 900, 0, true},
		"it has just ended":             {[]Period{{at(-9), at(100)}}, 129, 0, true},
		"a whole watch has followed":    {[]Period{{at(-9), at(100)}}, 130, 0, false},
		"a second one followed at once": {[]Period{{at(-9), at(100)}, {Since: at(110)}}, 900, 0, true},
		"replaced while it lasted":      {[]Period{{at(-9), at(100)}}, 900, 50, true},
		"replaced before it began":      {[]Period{{Since: at(20)}}, 900, 10, false},
	} {
		g := Gate{Maintenance: c.periods, Facts: &Facts{Now: at(c.now), Rollout: &Rollout{FinishedAt: at(0)}}}
		if c.replaced > 0 {
			g.Facts.Next = &Next{FinishedAt: at(c.replaced)}
		}
		require.Equal(t, c.hidden, g.hiddenByMaintenance(), name)
	}
}
