// This file takes Debian 12 through the guide "One server in production". Its PostgreSQL 15, Podman 4.3 and restic 0.14 represent the older versions of other
// systems.

//go:build hosts

package hosts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// debian12Packages lists the packages that Forgeyard's Debian package recommends, and those that apt installs with Podman on Debian 12.
const debian12Packages = "postgresql restic sqlite3 podman crun uidmap slirp4netns dbus-user-session " +
	"netavark aardvark-dns fuse-overlayfs catatonit " +
	"containernetworking-plugins iptables nftables"

func TestDebian12SupportsTheOneServerGuide(t *testing.T) {
	t.Parallel()
	s := newOneServer(newBareLab(t, operator, serverPackages))
	s.powerOff(operator)
	s.lab = s.at(3)
	s.env = append(slices.Clone(s.env), "BASE="+debian12(t))
	s.boot(s.shell)
	s.root(s.shell, "grep -x VERSION_CODENAME=bookworm /etc/os-release")
	s.prepare()
	s.install()
	s.run(s.guide("Back up"))
	s.drill()

	t.Log("everything starts again after a power cut")
	s.powerOff(s.shell)
	s.boot(s.shell)
	s.outside.await(visit + "/cgi-bin/orders | grep -x 1")
	s.await("forgeyard cluster doctor")

	t.Log("this system gets no Patroni")
	grow := "forgeyard fleet grow second.example.org third.example.org --private 10.0.0.0/24 " +
		"--cas 's3://backups/store?endpoint=" + bucketAddress + "&insecure=true'"
	s.refuses(grow, "Debian GNU/Linux 12 (bookworm), but Patroni needs")
	s.run("test ! -e /etc/patroni")
}

// debian12 returns a folder with Debian 12 and debian12Packages. It is made once, and kept in the user's cache.
func debian12(t *testing.T) string {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	plain := filepath.Join(cache, "forgeyard", "debian-12")
	build := func(dir string, args ...string) string {
		l := &lab{t: t, env: append(os.Environ(), "BASE="+dir)}
		l.must(l.script(args...))
		return dir
	}
	return build(plain+"-server", append([]string{"extend", build(plain, "base", "bookworm")}, strings.Fields(debian12Packages)...)...)
}
