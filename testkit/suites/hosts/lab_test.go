// This file sets up the test lab. It consists of hosts booted by lab.sh, a PostgreSQL server with TLS, and an operator's shell.

//go:build hosts

package hosts

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// operator is the host on which the manual's commands run. They run as the user "installer".
const operator = 2

type lab struct {
	t     testing.TB
	dir   string
	env   []string
	shell int    // the host of the operator's shell
	docs  string // the folder of the manual, if it is not this checkout's
}

// The packages of Debian 13's container runtimes, with those that they recommend and that the tests need.
const (
	podmanPackages = "podman crun uidmap passt slirp4netns dbus-user-session netavark aardvark-dns nftables"
	dockerPackages = "docker.io docker-cli"
	serverPackages = "postgresql restic sqlite3 " + podmanPackages
)

// newLab makes a lab whose hosts run Debian 13, with these packages besides the usual ones. Each lab has a network of its own,
// so the tests run in parallel.
func newLab(t *testing.T, packages ...string) *lab {
	t.Parallel()
	l := newBareLab(t, operator, packages...)
	l.startPostgres()
	return l
}

// newBareLab makes a lab that has only the host of the operator's shell.
func newBareLab(t testing.TB, shell int, packages ...string) *lab {
	l := newEmptyLab(t, shell, packages...)
	l.boot(shell)
	l.copy(scenario.Binary(t), "/usr/local/bin/forgeyard")
	return l
}

// newEmptyLab makes a lab in which no host has booted yet.
func newEmptyLab(t testing.TB, shell int, packages ...string) *lab {
	require.Zero(t, os.Geteuid(), "the hosts are made of namespaces and mounts, which needs root")
	dir, err := os.MkdirTemp("", "forgeyard-lab-")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(dir, 0o755))
	l := &lab{t: t, dir: dir, env: append(os.Environ(), "LAB="+dir, "BASE="+debian(t, packages...)), shell: shell}
	l.must(l.script("net"))
	t.Cleanup(func() {
		out, err := l.script("end")
		if assert.NoError(t, err, out) { // Remove the directory only after a success, because something may otherwise still be mounted there.
			assert.NoError(t, os.RemoveAll(dir))
		}
	})
	return l
}

// at returns a copy of the lab in which the operator's shell is on another host.
func (l *lab) at(host int) *lab { return &lab{l.t, l.dir, l.env, host, l.docs} }

// debian returns a folder with Debian 13 and further packages. It is made once, and kept in the user's cache.
func debian(t testing.TB, packages ...string) string {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	build := func(dir string, args ...string) string {
		l := &lab{t: t, env: append(os.Environ(), "BASE="+dir)}
		l.must(l.script(args...))
		return dir
	}
	plain, names := build(filepath.Join(cache, "forgeyard", "debian-13"), "base"), strings.Fields(strings.Join(packages, " "))
	if len(names) == 0 {
		return plain
	}
	dir := fmt.Sprintf("%s-%s-%.4x", plain, names[0], sha256.Sum256([]byte(strings.Join(names, " "))))
	return build(dir, append([]string{"extend", plain}, names...)...)
}

func (l *lab) script(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	path, err := filepath.Abs("lab.sh")
	require.NoError(l.t, err)
	cmd := exec.CommandContext(ctx, "bash", append([]string{path}, args...)...)
	cmd.Env, cmd.Dir, cmd.WaitDelay = l.env, "/", time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l *lab) must(out string, err error) string {
	l.t.Helper()
	require.NoError(l.t, err, out)
	return out
}

// root runs a script as root on a host, and returns its output.
func (l *lab) root(host int, script string) string {
	l.t.Helper()
	return l.must(l.script("on", fmt.Sprint(host), "bash", "-euc", script))
}

// boot starts hosts, and waits for their sshd.
func (l *lab) boot(hosts ...int) {
	for _, host := range hosts {
		l.must(l.script("boot", fmt.Sprint(host)))
	}
	for _, host := range hosts {
		l.root(host, "until systemctl -q is-active ssh systemd-user-sessions 2>/dev/null && [ ! -e /run/nologin ]; do sleep .2; done")
	}
}

func (l *lab) powerOff(host int) { l.must(l.script("off", fmt.Sprint(host))) }

// copy puts a file of this machine on the operator's host, through the lab's shared folder.
func (l *lab) copy(from, to string) {
	content, err := os.ReadFile(from)
	require.NoError(l.t, err)
	require.NoError(l.t, os.WriteFile(filepath.Join(l.dir, "share", "transit"), content, 0o755))
	l.root(l.shell, "install -D -m 755 /srv/share/transit "+to+"; rm /srv/share/transit")
}

// startPostgres starts a server that takes only TLS and passwords. The operator has its certificate as db.crt.
func (l *lab) startPostgres() {
	bin, err := postgres.Find()
	require.NoError(l.t, err)
	initdb, err := filepath.EvalSymlinks(bin.Initdb)
	require.NoError(l.t, err)
	programs := filepath.Dir(initdb)
	const script = `cd $LAB; install -d -o postgres pg; cd pg; as="setpriv --reuid postgres --regid postgres --init-groups"
		$as $1/initdb -D data -A trust >/dev/null
		$as openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db -addext subjectAltName=DNS:db.example.org -keyout data/server.key -out data/server.crt
		printf 'local all all trust\nhostssl all all all scram-sha-256\n' >data/pg_hba.conf
		$as $1/pg_ctl -D data -l log -w -o "-h 10.0.0.1 -k $PWD -c ssl=on -c fsync=off -c max_connections=200" start
		$as $1/psql -h $PWD -c "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD 'PASSWORD'"`
	l.t.Cleanup(func() {
		out, err := l.script("hub", "runuser", "-u", "postgres", "--", filepath.Join(programs, "pg_ctl"), "-D", filepath.Join(l.dir, "pg", "data"), "-m", "immediate", "stop")
		assert.NoError(l.t, err, out)
	})
	l.must(l.script("hub", "bash", "-euc", script, "-", programs))
	l.copy(filepath.Join(l.dir, "pg", "data", "server.crt"), "/home/installer/db.crt")
}

// try runs a script in the operator's shell. The shell first sources fleet/env if that file exists, unless the CLI already has a default fleet.
func (l *lab) try(script string) (string, error) {
	l.t.Helper()
	began := time.Now()
	const login = "cd; [ ! -e fleet/env ] || [ -e .config/forgeyard/fleet ] || . fleet/env\n"
	out, err := l.script("on", fmt.Sprint(l.shell), "runuser", "-u", "installer", "--", "bash", "-euc", login+script)
	l.t.Logf("%s\n%s(%.0f s)", regexp.MustCompile(`(?m)^`).ReplaceAllString(strings.TrimSpace(script), "$ "), out, time.Since(began).Seconds())
	return out, err
}

func (l *lab) run(script string) string {
	l.t.Helper()
	return l.must(l.try(script))
}

// refuses runs a script that must fail, and returns its output on one line.
func (l *lab) refuses(script, want string) string {
	l.t.Helper()
	out, err := l.try(script)
	require.Error(l.t, err)
	out = strings.Join(strings.Fields(out), " ")
	require.Contains(l.t, out, want)
	return out
}

// await repeats a command of the operator for up to two minutes, until it succeeds.
func (l *lab) await(command string) {
	l.t.Helper()
	l.awaitFor(2*time.Minute, command)
}

func (l *lab) awaitFor(limit time.Duration, command string) {
	l.t.Helper()
	l.run(fmt.Sprintf("while ((SECONDS < %.0f)); do { %s; } >/dev/null 2>&1 && exit; sleep .5; done; %[2]s", limit.Seconds(), command))
}

func (l *lab) page(name string) string {
	text, err := os.ReadFile(filepath.Join(cmp.Or(l.docs, "../../../docs"), name+".md"))
	require.NoError(l.t, err)
	return string(text)
}

// manual returns the first code block in the given language under a heading of a documentation page.
func (l *lab) manual(page, heading, language string) string {
	return l.blockAfter(page, "## "+heading+"\n", language)
}

// blockAfter returns the first block in a language after some text of a page.
func (l *lab) blockAfter(page, text, language string) string {
	m := regexp.MustCompile("(?s)" + text + ".*?```" + language + "\n(.*?)```").FindStringSubmatch(l.page(page))
	require.NotNil(l.t, m, text)
	return m[1]
}

// process returns the invocation id of a systemd unit, and the SHA-256 of the binary that the unit runs.
func (l *lab) process(host int, unit string) (id, image string) {
	out := l.root(host, "systemctl show --value -p InvocationID "+unit+"; sha256sum </proc/$(systemctl show --value -p MainPID "+unit+")/exe")
	return strings.Fields(out)[0], strings.Fields(out)[1]
}
