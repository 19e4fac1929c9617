// This file tests the locking between two `forgeyard fleet` commands that run at once. Directories simulate the machines.

package installer_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestConcurrentFleetCommandIsRefused(t *testing.T) {
	sample.Long(t)
	site := t.TempDir()
	for name, script := range map[string]string{"ssh": `shift 4; [ $1 != away ] && DESTDIR=` + site + `/$1 exec sh -c "$2"`, "sudo": `shift; exec "$@"`} {
		require.NoError(t, os.WriteFile(filepath.Join(site, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	t.Setenv("PATH", site+":"+os.Getenv("PATH"))
	first, second := installer.Real(), installer.Real()
	first.Folder.Hosts, second.Folder.Hosts = []string{"away", "b", "c"}, []string{"c", "a"}
	unlock, err := first.Lock(t.Context())
	require.NoError(t, err)
	require.ErrorContains(t, apply.Command{Fleet: second}.Upgrade(t.Context(), nil, nil), "another command")
	unlock()
	unlock, err = second.Lock(t.Context())
	require.NoError(t, err)
	unlock()
}
