// Validation of messages, and the per-agent lock.

package runner

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestMalformedMessages: what no correct agent sends is refused before the database sees it.
func TestMalformedMessages(t *testing.T) {
	const lease = "00000000-0000-0000-0000-00000000000a"
	for name, m := range map[string]Message{
		"lease id":     {Answer: &Answer{Lease: "'; DROP TABLE", Verdict: Accepted}},
		"beat":         {Beat: &Beat{Leases: []Progress{{Lease: "x"}}}},
		"many":         {Beat: &Beat{Leases: make([]Progress, 2*MaxSlots+1)}},
		"outcome":      {Complete: &Complete{Lease: lease, Outcome: "splendid"}},
		"tail":         {Complete: &Complete{Lease: lease, Outcome: Failed, Tail: make([]byte, MaxTail+1)}},
		"negative":     {Complete: &Complete{Lease: lease, Outcome: Failed, Duration: -1}},
		"upper case":   {Release: &Release{Lease: strings.ToUpper(lease)}},
		"empty answer": {Release: &Release{}},
	} {
		var pe *protocolError
		require.ErrorAs(t, malformed(m), &pe, name)
	}
	m := Message{Release: &Release{Lease: lease}}
	require.NoError(t, malformed(m))
	require.Equal(t, []string{lease}, leasesOf(m))

	_, err := DecodeMessage(make([]byte, MaxMessage+1))
	require.Error(t, err)
	_, err = DecodeMessage([]byte{0xff, 0x00})
	require.Error(t, err)
}

// Hellos of one agent wait for each other; those of others do not.
func TestLocksArePerAgent(t *testing.T) {
	var d agentLocks
	leave, err := d.lock(t.Context(), "a")
	require.NoError(t, err)
	other, err := d.lock(t.Context(), "b")
	require.NoError(t, err)
	other()
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = d.lock(gone, "a")
	require.ErrorIs(t, err, context.Canceled)
	in := make(chan func())
	go func() {
		leave, _ := d.lock(t.Context(), "a")
		in <- leave
	}()
	require.Eventually(t, func() bool { d.mu.Lock(); defer d.mu.Unlock(); return d.byAgent["a"].users == 2 }, 10*time.Second, time.Millisecond)
	require.Empty(t, in)
	leave()
	(<-in)()
	require.Empty(t, d.byAgent, "nothing is remembered")
}
