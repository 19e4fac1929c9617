//go:build e2e

// This file runs the scripts of backup: redis against a real server.

package dumps

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRedisLoadNoticesAServerThatIgnoresItsDump(t *testing.T) {
	program, err := exec.LookPath("redis-check-rdb") // Debian's redis-server is a link to this program.
	if err != nil {
		sample.Unavailable(t, "redis-tools is missing; make programs installs it")
	}
	dir := t.TempDir()
	rev := model.Revision{Version: "1", Service: model.Service{
		Volumes: map[string]string{"dumps": "dumps", "data": "."}, Backup: model.BackupSteps{Kind: model.BackupRedis},
	}}
	require.NoError(t, os.Mkdir(filepath.Join(dir, "dumps"), 0o700))
	run := func(argv ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "REDISCLI_AUTH=secret")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	must := func(argv ...string) string {
		out, err := run(argv...)
		require.NoError(t, err, out)
		return out
	}
	withServer := func(file string, f func()) {
		server := exec.CommandContext(t.Context(), program, "--port", "0", "--unixsocket", "redis.sock", "--requirepass", "secret", "--save", "",
			"--repl-diskless-sync-delay", "0", "--dbfilename", file)
		server.Args[0], server.Dir = "redis-server", dir
		require.NoError(t, server.Start())
		defer func() { _, _ = server.Process.Kill(), server.Wait() }()
		must(Checks(rev.Service, aDump)[0]...)
		f()
	}
	withServer("none", func() {
		out, err := run(Load(rev, model.Snapshot{Dump: true, Version: "0"})...)
		require.Error(t, err)
		require.Contains(t, out, "--version 0")
		must(Dump(rev.Service)...)
		must(Load(rev, aDump)...) // An empty queue has no keys to miss.
		must("redis-cli", "-s", "redis.sock", "-n", "3", "rpush", "queue", "job")
		must(Dump(rev.Service)...)
	})
	withServer("none", func() {
		out, err := run(Load(rev, aDump)...)
		require.Error(t, err)
		require.Contains(t, out, "without the keys")
	})
	must("cp", "dumps/dump.rdb", "restored")
	withServer("restored", func() {
		must(Load(rev, aDump)...)
		require.Contains(t, must(Checks(rev.Service, aDump)[0]...), "db3:keys=1")
	})
}
