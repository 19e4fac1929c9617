//go:build e2e

// This file sets up the test bed for installations: a PostgreSQL server with passwords, and simulated
// machines. Each machine is a directory and a loopback address.

package install

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// standIns are fake versions of the programs that need another machine or root. The fake systemctl passes each unit to the
// test, which runs it. testkit/suites/hosts tests with the real programs.
var standIns = map[string]string{
	"ssh":        `while [ "$1" = -o ]; do shift 2; done; DESTDIR=$SITE/$1 exec sh -c "$2"`,
	"sudo":       `shift; exec "$@"`,
	"useradd":    ``,
	"chown":      ``,
	"journalctl": ``,
	"systemctl": `for unit; do :; done; case $1 in
		enable) echo "$DESTDIR $unit" >"$SITE/units"; touch "$DESTDIR/$unit.running" ;;
		restart) echo "$DESTDIR $unit restart" >"$SITE/units" ;;
		disable) echo "$DESTDIR $unit stop" >"$SITE/units"; while [ -e "$DESTDIR/$unit.running" ]; do sleep 0.05; done ;;
		show) case $3 in SubState*) [ ! -e "$DESTDIR/$unit.running" ] || echo SubState=running ;; esac ;;
		esac`,
}

type site struct {
	t      testing.TB
	dir    string
	subnet string // the loopback address prefix that replaces "10.0.0." in the manual's commands
	pg     *postgres.Server
	env    []string // the environment of the operator's shell; tests change it

	mu      sync.Mutex
	running map[string]*process // by host directory and unit
}

func freePort(t testing.TB) int {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

func newSite(t testing.TB, settings ...string) *site {
	dir, err := os.MkdirTemp("", "fyin") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	return newSiteAt(t, dir, fmt.Sprintf("127.%d.%d.", 1+rand.IntN(200), rand.IntN(250)), freePort(t), settings...)
}

// newSiteAt sets up a site in an empty folder. Its PostgreSQL listens on the given port.
func newSiteAt(t testing.TB, dir, subnet string, port int, settings ...string) *site {
	s := &site{t: t, dir: dir, subnet: subnet, running: map[string]*process{}}

	rules := filepath.Join(dir, "pg_hba.conf")
	require.NoError(t, os.WriteFile(rules, []byte("local all all trust\nhost all postgres all trust\nhost all all all scram-sha-256\n"), 0o644))
	options := postgres.Options{Dir: filepath.Join(dir, "pg"), Port: port, Extra: append(settings, "hba_file="+rules)}
	var err error
	s.pg, err = postgres.Start(t.Context(), options)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.pg.Stop(context.Background())) })
	s.sql(postgres.Superuser, "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD 'PASSWORD'")

	bin := filepath.Join(dir, "bin")
	require.NoError(t, os.MkdirAll(bin, 0o755))
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "shared"), 0o755))
	require.NoError(t, os.Symlink(scenario.Binary(t), filepath.Join(bin, "forgeyard")))
	for name, script := range standIns {
		require.NoError(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	s.env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + dir, "SITE=" + dir}
	s.serveUnits()
	return s
}

func (s *site) sql(user, statement string) { s.exec(s.pg.DSN(user, "postgres"), statement) }

func (s *site) sqlIn(database, statement string) {
	s.exec(s.pg.DSN(postgres.Superuser, database), statement)
}

func (s *site) exec(dsn, statement string) {
	conn, err := pgx.Connect(s.t.Context(), dsn)
	require.NoError(s.t, err)
	defer conn.Close(s.t.Context())
	_, err = conn.Exec(s.t.Context(), statement)
	require.NoError(s.t, err)
}

// command returns a command that runs a shell script from the manual. It replaces the manual's example addresses and paths with those of the test.
func (s *site) command(ctx context.Context, script string) *exec.Cmd {
	script = strings.NewReplacer(
		"10.0.0.", s.subnet, "db.example.org", fmt.Sprint("127.0.0.1:", s.pg.Port()), "/mnt/shared", filepath.Join(s.dir, "shared"),
	).Replace(script)
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
	return cmd
}

func (s *site) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	out, err := s.command(ctx, script).CombinedOutput()
	return string(out), err
}

func (s *site) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	require.NoError(s.t, err, "%s\n%s", script, out)
	return out
}

func (s *site) refuses(script, want string) {
	s.t.Helper()
	out, err := s.try(script)
	require.Error(s.t, err, out)
	require.Contains(s.t, out, want)
}

func (s *site) await(script string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(c *assert.CollectT) {
		out, err := s.try(script)
		assert.NoError(c, err, out)
	}, time.Minute, 200*time.Millisecond)
}

// manual returns the commands under a heading of the install page.
func manual(t testing.TB, heading string) string { return manualPage(t, "install", heading) }

func standaloneManual(t testing.TB, heading string) string {
	return manualPage(t, "reference/standalone", heading)
}

func manualPage(t testing.TB, name, heading string) string {
	page, err := os.ReadFile("../../../docs/" + name + ".md")
	require.NoError(t, err)
	m := regexp.MustCompile("(?s)## " + heading + "\n.*?```sh\n(.*?)```").FindSubmatch(page)
	require.NotNil(t, m, heading)
	return string(m[1])
}

type process struct {
	cmd  *exec.Cmd
	log  bytes.Buffer // complete once done is closed
	done chan struct{}
}

func (s *site) start(cmd *exec.Cmd) *process {
	p := &process{cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &p.log, &p.log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		defer close(p.done)
		// Pdeathsig kills the child when the thread that forked it exits. Lock this thread, so that no other
		// goroutine can run on it and make it exit.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // The error is ignored, because ProcessState has the result.
	}()
	if !assert.NoError(s.t, <-started) {
		return nil
	}
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill() // The process may have exited already.
		if <-p.done; s.t.Failed() {
			s.t.Logf("%s\n%s", cmd, p.log.Bytes()[max(0, p.log.Len()-3000):])
		}
	})
	return p
}

func (p *process) stop() int {
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // The process may have exited already.
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

func (s *site) serveUnits() {
	pipe := filepath.Join(s.dir, "units")
	require.NoError(s.t, syscall.Mkfifo(pipe, 0o600))
	requests, err := os.OpenFile(pipe, os.O_RDWR, 0)
	require.NoError(s.t, err)
	env := slices.Clone(s.env) // Copy the environment variables, so that a unit does not see those that the shell sets later. systemd behaves the same way.
	var served sync.WaitGroup
	s.t.Cleanup(func() { _ = requests.Close(); served.Wait() })
	served.Go(func() {
		for lines := bufio.NewScanner(requests); lines.Scan(); {
			root, unit, _ := strings.Cut(lines.Text(), " ")
			if unit, stop := strings.CutSuffix(unit, " stop"); stop {
				s.stopUnit(root, unit)
				_ = os.Remove(filepath.Join(root, unit+".running")) // The unit may not have been running.
				continue
			}
			unit, restart := strings.CutSuffix(unit, " restart")
			if restart {
				s.stopUnit(root, unit)
			}
			s.startUnit(root, unit, env)
		}
	})
}

var (
	hostPath  = regexp.MustCompile(`([ "=])(/etc/|/var/lib/|/opt/)`)
	execStart = regexp.MustCompile(`(?m)^ExecStart=(.*)$`)
)

// rooted copies a file of a simulated host into the directory root, and prefixes the absolute paths in
// its text with root. It returns the rewritten text.
func rooted(root, path string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		return "", err
	}
	moved := hostPath.ReplaceAllString(string(text), "${1}"+root+"$2")
	return moved, os.WriteFile(filepath.Join(root, filepath.Base(path)), []byte(moved), 0o644)
}

// startUnit runs a unit's ExecStart, unless it runs already.
func (s *site) startUnit(root, unit string, env []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running[root+" "+unit] != nil {
		return
	}
	text, err := rooted(root, "/etc/systemd/system/"+unit)
	if err == nil && unit == "forgeyard.service" {
		_, err = rooted(root, "/etc/forgeyard/forgeyard.ron")
		text = strings.Replace(text, "/etc/forgeyard/forgeyard.ron", "/forgeyard.ron", 1)
	}
	if assert.NoError(s.t, err) {
		argv := strings.Fields(execStart.FindStringSubmatch(strings.ReplaceAll(text, "\\\n", ""))[1])
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Env = env
		s.running[root+" "+unit] = s.start(cmd)
	}
}

func (s *site) stopUnit(root, unit string) *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.running[root+" "+unit]
	delete(s.running, root+" "+unit)
	p.stop()
	return p
}

func (s *site) root(host int) string { return filepath.Join(s.dir, fmt.Sprint(s.subnet, host)) }

// stopDaemon stops a daemon and returns its exited process. It also marks the unit as not running, so that a later systemctl call can start it.
func (s *site) stopDaemon(host int) *process {
	p := s.stopUnit(s.root(host), "forgeyard.service")
	require.NoError(s.t, os.Remove(filepath.Join(s.root(host), "forgeyard.service.running")))
	return p
}
