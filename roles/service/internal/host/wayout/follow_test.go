// This file tests how containers share their checks.

package wayout

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestContainersShareOnlyARecentSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Checker
		checks, fault := 0, None
		check := func(context.Context) Finding {
			if checks++; fault == None {
				c.passed.Store(new(time.Now()))
			}
			return Finding{Fault: fault}
		}
		first, second := c.follow(check), c.follow(check)
		round := func(after time.Duration, want Fault) int {
			<-time.After(after)
			checks = 0
			require.Equal(t, want, first(t.Context()).Fault)
			require.Equal(t, want, second(t.Context()).Fault)
			return checks
		}
		require.Equal(t, 2, round(0, None), "a new container is checked itself")
		require.Equal(t, 1, round(sharedFor, None))
		require.Equal(t, 2, round(ownEvery, None))
		fault = Dropped
		require.Equal(t, 2, round(sharedFor, Dropped))
		fault = None
		require.Equal(t, 2, round(sharedFor, None), "so is one that has failed")
	})
}
