// This file tests how to detect that a connection has reached a container, and which containers a restart of Docker would stop.

package container

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionCountIncludesDeferredAccepts(t *testing.T) {
	const snmp = "Tcp: ActiveOpens PassiveOpens\nTcp: 100 1\n"
	require.EqualValues(t, 7, arrivals(snmp, "TcpExt: ListenDrops TCPTimeouts TCPDeferAcceptDrop\nTcpExt: 2 100 4\n"))
}

func TestListOfRunningContainersOmitsExcludedOnes(t *testing.T) {
	script := filepath.Join(t.TempDir(), "docker")
	const answers = "case $* in --version) echo 'Docker version 27.1.1' ;; info*) echo {} ;; ps*) echo web migration ;; esac"
	require.NoError(t, os.WriteFile(script, []byte(answers), 0o600))
	docker, err := Open(t.Context(), []string{"sh", script}, nil)
	require.NoError(t, err)
	others, err := docker.Running(t.Context(), []string{"web"})
	require.NoError(t, err)
	require.Equal(t, []string{"migration"}, others)
}
