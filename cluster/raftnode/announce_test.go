// This file checks that a node retries with a growing pause when the state machine rejects the registration of its new process.

package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
)

func TestRejectedMemberUpdateIsRetriedWithBackoff(t *testing.T) {
	bubble(t, 0, func(t *testing.T, f *fleet) {
		m := f.add()
		m.start(bootstrap, func(c *Config) { c.Member.Protocol.Max = uint32(fsm.Feature3) })
		f.eventually(func() bool { return m.node.View().Feature == fsm.Feature3 })
		m.close()

		downgraded := m.start() // The restarted process supports only feature version 1.
		f.leader()
		before := downgraded.LastIndex()
		<-time.After(2 * time.Minute)

		listed, _ := downgraded.View().Member(m.id)
		require.NotEqual(t, m.cfg.Self.Incarnation, listed.Incarnation, "the announcement was not refused")
		require.InDelta(t, 10, downgraded.LastIndex()-before, 5, "log entries in two minutes")
	})
}
