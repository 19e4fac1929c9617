// These tests cover message validation, the per-agent lock and the detection of stalls.

package gateway

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/roles/internal/treetest"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestMalformedAgentMessagesAreRefused(t *testing.T) {
	const lease = "00000000-0000-0000-0000-00000000000a"
	for name, m := range map[string]wire.Message{
		"lease id":     {Answer: &wire.Answer{Lease: "'; DROP TABLE", Verdict: wire.Accepted}},
		"beat":         {Beat: &wire.Beat{Leases: []wire.Progress{{Lease: "x"}}}},
		"many":         {Beat: &wire.Beat{Leases: make([]wire.Progress, 2*wire.MaxSlots+1)}},
		"outcome":      {Complete: &wire.Complete{Lease: lease, Outcome: "splendid"}},
		"tail":         {Complete: &wire.Complete{Lease: lease, Outcome: model.Failed, Tail: make([]byte, wire.MaxTail+1)}},
		"negative":     {Complete: &wire.Complete{Lease: lease, Outcome: model.Failed, Duration: -1}},
		"upper case":   {Release: &wire.Release{Lease: strings.ToUpper(lease)}},
		"empty answer": {Release: &wire.Release{}},
	} {
		var pe *protocolError
		require.ErrorAs(t, malformed(m), &pe, name)
	}
	m := wire.Message{Release: &wire.Release{Lease: lease}}
	require.NoError(t, malformed(m))
	require.Equal(t, []string{lease}, leasesOf(m))

	_, err := wire.DecodeMessage(make([]byte, wire.MaxMessage+1))
	require.Error(t, err)
	_, err = wire.DecodeMessage([]byte{0xff, 0x00})
	require.Error(t, err)
}

// Registrations of the same agent are serialized, but those of different agents do not block each other.
func TestLockingOneAgentDoesNotBlockOthers(t *testing.T) {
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

func TestHangingBatcherIsReportedAsStalled(t *testing.T) {
	db := make(treetest.HangingDatabase)
	s := NewSessions(SessionsConfig{Store: db})
	s.batcher.in[0] <- inbound{from: &session{}, message: wire.Message{Release: &wire.Release{Lease: "00000000-0000-0000-0000-00000000000a"}}}
	backend, err := local.Open(local.Config{})
	require.NoError(t, err)
	defer backend.Close()
	treetest.RequireStall(t, backend, s.Run, "/batcher-1", func() { close(db) })
}

func TestHangingDispatchLoopIsReportedAsStalled(t *testing.T) {
	s := NewSessions(SessionsConfig{})
	s.mu.Lock()
	backend, err := local.Open(local.Config{})
	require.NoError(t, err)
	defer backend.Close()
	treetest.RequireStall(t, backend, s.Run, "/dispatch", s.mu.Unlock)
}
