// This file tests the limit on guesses.

package visitor

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type visitors struct {
	Guesses
	now time.Time
}

// try reports whether the token was verified. Only the tokens that begin with "valid" are valid.
func (v *visitors) try(address, token string) bool {
	done, allowed := v.Begin(netip.MustParseAddr(address), token, v.now)
	if allowed {
		done(strings.HasPrefix(token, "valid"))
	}
	return allowed
}

// guess tries 100 different wrong tokens from the address, and returns how many of them got past the rate limit.
func (v *visitors) guess(address string) (verified int) {
	for i := range 100 {
		if v.try(address, fmt.Sprint("wrong", v.now.Unix(), address, i)) {
			verified++
		}
	}
	return verified
}

func TestEachVisitorHasItsOwnLimitOnWrongTokens(t *testing.T) {
	v := &visitors{now: time.Now()}
	require.Equal(t, Burst, v.guess("203.0.113.7"))
	require.False(t, v.try("203.0.113.7", "valid"), "a right guess must look like a wrong one")
	require.Equal(t, Burst, v.guess("203.0.113.8"))
	require.Equal(t, Burst, v.guess("2001:db8::1"))
	require.Zero(t, v.guess("2001:db8::2"), "another address of the same network")
	require.Equal(t, Burst, v.guess("2001:db8:0:1::1"))
	v.now = v.now.Add(Interval)
	require.Equal(t, 1, v.guess("203.0.113.7"))
}

func TestOrdinaryTokenUseIsNeverRateLimited(t *testing.T) {
	v := &visitors{now: time.Now()}
	for i := range 100 {
		require.True(t, v.try("203.0.113.7", fmt.Sprint("valid", i)), "each job has a new token")
		require.True(t, v.try("203.0.113.7", "revoked"), "a forgotten script repeats its token")
	}
	for range 100 {
		v.now = v.now.Add(Interval)
		v.guess("203.0.113.7")
		require.True(t, v.try("203.0.113.7", "valid99"), "a guesser shares the address")
	}
}

func TestTokenChecksInProgressCountTowardsTheRateLimit(t *testing.T) {
	var g Guesses
	now := time.Now()
	for i := range Burst + 1 {
		_, allowed := g.Begin(netip.MustParseAddr("203.0.113.7"), fmt.Sprint(i), now)
		require.Equal(t, i < Burst, allowed)
	}
}

func TestFailedAttemptTrackingIsBounded(t *testing.T) {
	v := &visitors{now: time.Now()}
	for i := range maxVisitors + 10 {
		v.now = v.now.Add(time.Millisecond)
		require.True(t, v.try(fmt.Sprintf("10.0.%d.%d", i/256, i%256), "wrong"))
	}
	require.Len(t, v.visitors, maxVisitors)
	require.NotContains(t, v.visitors, netip.MustParsePrefix("10.0.0.0/32"))
}
