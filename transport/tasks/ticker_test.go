// This file tests that tickers tick at the same moments, no matter when they were started.

package tasks

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTickersFireAtMultiplesOfTheirInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		<-time.After(130 * time.Millisecond)
		first := NewTicker(time.Second)
		<-time.After(400 * time.Millisecond)
		second := NewTicker(time.Second)
		defer second.Stop()
		for i := range 3 {
			for _, tick := range []*Ticker{first, second} {
				<-tick.C
				require.Equal(t, time.Duration(i+1)*time.Second, time.Since(start))
			}
		}
		first.Stop()
		<-time.After(5*time.Second - time.Microsecond)
		require.Empty(t, first.C)
		require.Equal(t, time.Second+time.Microsecond, Aligned(time.Second), "a timer that fires early does not tick twice")
	})
}
