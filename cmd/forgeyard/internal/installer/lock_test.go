// This file tests the locking between two `forgeyard fleet` commands that run at once. Directories simulate the machines.

package installer

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestConcurrentFleetCommandIsRefused(t *testing.T) {
	sample.Long(t)
	site := t.TempDir()
	for name, script := range map[string]string{"ssh": `shift 4; [ $1 != away ] && DESTDIR=` + site + `/$1 exec sh -c "$2"`, "sudo": `shift; exec "$@"`} {
		require.NoError(t, os.WriteFile(filepath.Join(site, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	t.Setenv("PATH", site+":"+os.Getenv("PATH"))
	first, second := Installer{Outside: Real(), Folder: setup.Fleet{Hosts: []string{"away", "b", "c"}}}, Installer{Outside: Real(), Folder: setup.Fleet{Hosts: []string{"c", "a"}}}
	unlock, err := first.lock(t.Context())
	require.NoError(t, err)
	require.ErrorContains(t, second.Upgrade(t.Context(), nil, nil), "another command")
	unlock()
	unlock, err = second.lock(t.Context())
	require.NoError(t, err)
	unlock()
}
