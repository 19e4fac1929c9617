// This file tests which process names a log query may select, and how a line is encoded.

package model

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestLogFilterRejectsAnUnknownProcessName(t *testing.T) {
	e := Environment{Name: "shop/dev", Tasks: []TaskStatus{{Name: "report"}}}
	require.NoError(t, e.CheckLogProcess("anything"), "no host runs the environment")

	e.Hosts = []HostStatus{{Version: "1"}}
	require.NoError(t, e.CheckLogProcess("web"), "the only process")

	e.Hosts = []HostStatus{{Version: "1", Processes: "web 1/1"}, {Version: "1", Processes: "web 1/1, worker 2/2"}}
	for _, name := range []string{"", "web", "worker", "worker.2", "report", "proxy"} {
		require.NoError(t, e.CheckLogProcess(name), name)
	}
	require.EqualError(t, e.CheckLogProcess("workers"), `shop/dev has no process or task "workers"; it has proxy, report, web, worker`)
}

func TestAppendJSONAgreesWithMarshal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := rapid.Make[LogLine]().Draw(t, "line")
		l.Text += string(rapid.SliceOf(rapid.Byte()).Draw(t, "bytes"))
		if want, err := json.Marshal(l); err == nil {
			require.JSONEq(t, string(want), string(l.AppendJSON(nil)))
		}
	})
}
