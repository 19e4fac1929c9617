// This file tests stored secrets on an installed fleet. It covers a fleet folder without an encryption
// key, an interrupted key rotation, and an outdated copy of the fleet folder.

//go:build e2e

package install

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"
)

// killingSSH is a shell script that installs a wrapper around ssh. The wrapper decrements the counter in the file
// "fuse" whenever it is called to install secret keys. When the counter reaches 0, it kills the calling process.
const killingSSH = `mkdir -p killing; cat >killing/ssh <<'E'
#!/bin/sh
case "$*" in *--secret-keys*) left=$(($(cat $SITE/fuse) - 1)); echo $left >$SITE/fuse; [ $left != 0 ] || { kill -9 $PPID; exit 1; } ;; esac
exec $SITE/bin/ssh "$@"
E
chmod +x killing/ssh`

func storeAndRotate(s *site) {
	const env, hostKeys = ". fleet/env; ", "10.0.0.1?/var/lib/forgeyard/identity/secret.keys"
	require.Regexp(s.t, `21-trusted +ready +yes`, s.run(env+"forgeyard agents list"))

	s.t.Log("apply gives a key to a fleet without one")
	s.run("cp fleet/settings.ron changed.ron; sed -i 's/level: Warn/level: Info/' fleet/settings.ron; sed -i '$d' 10.0.0.13/etc/forgeyard/forgeyard.ron")
	s.run("rm fleet/secret.keys* " + hostKeys + "; sed -i /secret.keys/d 10.0.0.1?/opt/forgeyard/installed; cp -a fleet stale")
	s.refuses(env+"echo the password | forgeyard secret set PASSWORD --env shop/production", "forgeyard fleet apply")
	require.NotContains(s.t, s.run("forgeyard fleet apply"), "restarting")
	s.run(env + `printf 'export PASSWORD="canary\r\nvalue"\r\n' >.env; forgeyard secret import .env --env shop/production`)
	s.refuses(env+"forgeyard secret set PASSWORD=canary --env shop/production", "never an argument")

	s.t.Log("a rotation is killed before each daemon gets the new key, and before each makes it the first")
	s.run(killingSSH)
	for call := 1; call <= 6; call++ {
		s.refuses(fmt.Sprintf("echo %d >fuse; PATH=$SITE/killing:$PATH forgeyard fleet renew --secrets; exit", call), "")
		require.Equal(s.t, "0\n", s.run("cat fuse"))
		// Set the secret through each daemon in turn, to check that they share their encryption keys. A daemon
		// refuses the request if it lacks the key that the previous daemon used.
		for _, host := range []string{"13", "12", "11"} {
			s.run(fmt.Sprintf("%secho canary %d %s | forgeyard secret set PASSWORD --env shop/production --endpoint https://10.0.0.%[3]s:7480", env, call, host))
		}
	}
	s.run(env + "echo canary value | forgeyard secret set OTHER --repo acme/shop --endpoint https://10.0.0.13:7480; forgeyard fleet renew --secrets")
	require.Regexp(s.t, `encrypts +3\n\w+ +decrypts +0\n$`, s.run(env+"forgeyard secret keys"))
	require.Equal(s.t, "1\n", s.run("sha256sum fleet/secret.keys "+hostKeys+" | cut -c1-64 | sort -u | wc -l"))

	s.t.Log("an old copy of the folder destroys no key")
	// secret.keys must not appear in the machine's list of installed files. install.sh deletes every listed
	// file that it does not ship, so the script of an older Forgeyard version would delete the keys.
	require.NotContains(s.t, s.run("cat 10.0.0.1?/opt/forgeyard/installed"), "secret.keys")
	s.refuses("forgeyard fleet apply --dir stale --overwrite --use-this-folder", "did not come from this folder")
	s.run("test ! -e stale/secret.keys; rm -r stale; cp changed.ron fleet/settings.ron")

	require.Empty(s.t, s.run("grep -rlaF canary 10.0.0.*/var shared || true"))
	s.run(env + "forgeyard cluster doctor --bundle support.zip --config 10.0.0.11/forgeyard.ron || test -s support.zip")
	bundle, err := zip.OpenReader(filepath.Join(s.dir, "support.zip"))
	require.NoError(s.t, err)
	defer bundle.Close()
	key := strings.TrimSpace(s.run("tail -1 fleet/secret.keys"))
	for _, file := range bundle.File {
		text, err := fs.ReadFile(bundle, file.Name)
		require.NoError(s.t, err)
		require.False(s.t, strings.Contains(string(text), "canary") || strings.Contains(string(text), key), file.Name)
	}
	for _, host := range []int{11, 12, 13} {
		s.mu.Lock()
		daemon := s.running[s.root(host)+" forgeyard.service"]
		s.mu.Unlock()
		s.t.Cleanup(func() {
			daemon.stop()
			require.NotContains(s.t, daemon.log.String(), "canary")
		})
	}
}
