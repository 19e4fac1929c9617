// This file tests how often a refusal is logged.

package transport

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestRefusalLoggingIsRateLimited(t *testing.T) {
	var l refusalLog
	now := time.Now()
	of := func(id string, c Code) refusalKey { return refusalKey{peer: pki.Subject{ID: id}, code: c} }
	say := func(k refusalKey) bool { _, ok := l.note(k, now); return ok }
	require.True(t, say(of("a", CodeNotMember)))
	for range 50 {
		require.False(t, say(of("a", CodeNotMember)))
	}
	suppressed, ok := l.note(of("a", CodeRemoved), now)
	require.True(t, ok, "another reason")
	require.Equal(t, 50, suppressed)
	suppressed, ok = l.note(of("b", CodeNotMember), now)
	require.True(t, ok, "another peer")
	require.Zero(t, suppressed, "told with the refusal before")
	now = now.Add(refusalLogInterval)
	suppressed, ok = l.note(of("c", CodeNotMember), now)
	require.True(t, ok)
	require.Zero(t, suppressed, "told with the refusal before")
	require.True(t, say(of("a", CodeNotMember)), "again, after a while")

	// A peer can claim any number of identities. The log must therefore limit how many refusals it writes
	// and remembers, and must eventually forget them.
	logged := 0
	for i := range 4 * maxLoggedRefusals {
		if say(of(strconv.Itoa(i), CodeNoCertificate)) {
			logged++
		}
	}
	require.Less(t, logged, maxLoggedRefusals)
	require.LessOrEqual(t, len(l.logged), maxLoggedRefusals)
	now = now.Add(refusalLogInterval)
	suppressed, ok = l.note(of("late", CodeNoCertificate), now)
	require.True(t, ok)
	require.Equal(t, 4*maxLoggedRefusals-logged, suppressed)
}
