// This file tests that the arguments and environment variables that select each helper mode never
// change. Older Forgeyard versions use them to start this binary.

package childmode

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommandLineSelectsAtMostOneChildProcessMode(t *testing.T) {
	for _, c := range []struct {
		args, variable string
		pid            int
		want           []Mode
	}{
		{args: "agent supervise --forgeyard-supervise-at-init", variable: "FORGEYARD_SUPERVISOR", want: []Mode{Supervise}},
		{args: "--forgeyard-contain-at-init", pid: 1, want: []Mode{Contain}},
		{args: "--forgeyard-exec-at-init make test", pid: 1, want: []Mode{Exec}},
		{args: "--forgeyard-as-owner-at-init postgres", pid: 7, want: []Mode{AsOwner}},
		{args: "--forgeyard-confine-at-init {}", want: []Mode{Confine}},
		{args: "--forgeyard-sqlite-at-init {}", want: []Mode{SQLite}},
		{args: "--forgeyard-journal-at-init {}", want: []Mode{Journal}},
		{args: "host proxy", variable: "FORGEYARD_PROXY", want: []Mode{Proxy}},
		{args: "version", variable: "FORGEYARD_ASK_ESTATE", want: []Mode{PrintFormats}},
		{args: "--forgeyard-module-worker", variable: "FORGEYARD_MODULE_WORKER", want: []Mode{ModuleWorker}},

		// Ordinary commands must reach main.
		{args: ""},
		{args: "daemon", pid: 1},
		{args: "run exec -- echo --forgeyard-supervise-at-init"},
		{args: "--forgeyard-exec-at-init make test", pid: 7},
		{args: "--forgeyard-module-worker"},
		{args: "daemon", variable: "FORGEYARD_MODULE_WORKER"},
	} {
		in := invocation{args: strings.Fields(c.args), pid: c.pid, getenv: func(name string) string {
			return map[string]string{c.variable: "1"}[name]
		}}
		all := []Mode{Supervise, Contain, Exec, Confine, Proxy, PrintFormats, ModuleWorker, SQLite, AsOwner, Journal}
		require.ElementsMatch(t, c.want, slices.DeleteFunc(all, func(m Mode) bool { return !m.selectedBy(in) }), c.args)
	}
}
