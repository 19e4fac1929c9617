// This file tests the arithmetic of packet loss. testkit/bubble tests it with real connections.

package transport

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLossMeterCountsOnlyRecentPackets(t *testing.T) {
	var m lossMeter
	now := time.Now()
	require.Zero(t, m.recent(now))
	m.add(packetCounts{sent: 100, received: 100}, now)
	m.add(packetCounts{sent: 200, received: 150}, now)
	m.add(packetCounts{sent: 190, received: 151}, now)
	require.Equal(t, packetCounts{sent: 100, received: 50}, m.recent(now), "an overtaken probe is ignored")
	for i := range uint64(lossSamples - 1) {
		m.add(packetCounts{sent: 300 + 100*i, received: 250 + 100*i}, now)
	}
	require.Equal(t, packetCounts{sent: 400, received: 400}, m.recent(now))
	require.Zero(t, m.recent(now.Add(lossSampleLife+time.Second)))
}

func TestProbeRepliesFromAnOlderForgeyardVersionCarryNoPacketCounts(t *testing.T) {
	probe := make([]byte, pathProbeSize)
	_, found := countsIn(probe, diallingEnd)
	require.False(t, found, "its own probes are empty")

	want := packetCounts{sent: 7, received: 5}
	want.put(probe, diallingEnd)
	_, found = countsIn(probe, acceptingEnd)
	require.False(t, found, "it echoes a probe unchanged")
	got, _ := countsIn(probe, diallingEnd)
	require.Equal(t, want, got)

	_, found = countsIn(probe[:countsSize-1], diallingEnd)
	require.False(t, found)
}
