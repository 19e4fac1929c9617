// Package git reads repositories by running git: it lists refs, keeps bare mirrors, and packs a commit's tree. The only
// inputs that reach git's command line are commit ids and configured URLs. Credentials are passed in environment variables.
package git

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Remote is a repository at its forge.
type Remote struct {
	Forge         string // the forge's name; each forge has its own concurrency limit
	URL           string
	Authorization string // the value of the Authorization header; "" for none
}

// These constants limit git processes. The concurrency limits apply separately to each forge, and to local operations on mirrors.
const (
	quickSlots = 4               // the number of concurrent operations, not counting slow ones
	slowAfter  = 2 * time.Second // A Git operation that runs longer than slowAfter stops counting towards the quickSlots limit.
	allSlots   = 64              // the number of concurrent operations, including the slow ones
	niceness   = 10              // git runs at a low CPU priority, because its daemon is usually the Raft leader too
	killWait   = 3 * time.Second // how long to wait for a killed process; after that, a process that is stuck in an uninterruptible read is abandoned
	maxOutput  = 64 << 20
	maxStderr  = 4 << 10
)

// Git runs the git program with bounded parallelism, and keeps mirrors below one folder.
type Git struct {
	dir  string
	http *http.Client
	disk func(dir string) (free, size int64, err error)

	mu      sync.Mutex
	mirrors map[string]*Mirror
	gates   map[string]gate          // by forge
	reading map[string]chan struct{} // a lock for each local repository folder, held while its refs are read
	usable  atomic.Bool
	watcher watcher
}

// New returns a Git whose mirrors are in dir. It starts nothing.
func New(dir string, transport http.RoundTripper) *Git {
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &Git{
		dir: dir, http: &http.Client{Transport: transport, CheckRedirect: noRedirect},
		disk: diskSpace, mirrors: map[string]*Mirror{}, gates: map[string]gate{}, reading: map[string]chan struct{}{},
	}
}

// LeastVersion is the oldest version of git that can read its configuration, and so a credential, from environment variables.
const LeastVersion = "2.31"

var tooOld = regexp.MustCompile(`^git version (1\.|2\.([12]?[0-9]|30)\b)`)

// Usable returns an error if the git program is missing or too old.
func (g *Git) Usable(ctx context.Context) error {
	if _, err := exec.LookPath("git"); err != nil || g.usable.Load() {
		return err
	}
	version, err := command{args: []string{"version"}}.output(ctx)
	switch {
	case ctx.Err() != nil: // A timeout does not mean that git is too old.
		return nil
	case tooOld.Match(version):
		err = fmt.Errorf("%.40s is older than the minimum version %s", bytes.TrimSpace(version), LeastVersion)
	}
	g.usable.Store(err == nil)
	return err
}

// gate limits the concurrent git operations for one forge.
type gate struct{ quick, all chan struct{} }

// slot waits for a free slot for one operation on a forge, or in a local mirror if forge is "". Slots are per forge, so
// a hung forge does not block the others.
func (g *Git) slot(ctx context.Context, forge string) (release func(), err error) {
	g.mu.Lock()
	if _, known := g.gates[forge]; !known {
		g.gates[forge] = gate{make(chan struct{}, quickSlots), make(chan struct{}, allSlots)}
	}
	slots := g.gates[forge]
	g.mu.Unlock()
	return slots.take(ctx)
}

// take waits until a Git operation may start. It acquires two semaphores: g.all limits all operations, and g.quick limits those
// that started recently. A slow operation releases g.quick early, so that a few hung repositories do not block the others.
func (g gate) take(ctx context.Context) (release func(), err error) {
	select {
	case g.all <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case g.quick <- struct{}{}:
	case <-ctx.Done():
		<-g.all
		return nil, ctx.Err()
	}
	leave := sync.OnceFunc(func() { <-g.quick })
	timer := time.AfterFunc(slowAfter, leave)
	return func() {
		timer.Stop()
		leave()
		<-g.all
	}, nil
}

// command is one call of git.
type command struct {
	dir    string // the repository; "" for none
	args   []string
	remote Remote // the remote whose credential the command needs
	env    []string
	stdin  io.Reader
}

// exitError is a failed git command, with its error output.
type exitError struct {
	verb, stderr string
	cause        error
}

func (e *exitError) Error() string {
	if e.stderr == "" {
		return fmt.Sprintf("git %s: %v", e.verb, e.cause)
	}
	return fmt.Sprintf("git %s: %s", e.verb, e.stderr)
}

func (e *exitError) Unwrap() error { return e.cause }

// exitStatus returns git's exit status; -1 if it was not started or was killed.
func exitStatus(err error) int {
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return -1
}

var refusal = regexp.MustCompile(
	`(?i)not found|does not appear to be a git repository|authentication failed|could not read username|permission denied|returned error: 40[134]`)

// Refused reports whether a forge has answered that it has no such repository for this credential.
func Refused(err error) bool { return says(err, refusal) }

// says reports whether err is a failure of git whose output matches the regular expression words.
func says(err error, words *regexp.Regexp) bool {
	var exit *exitError
	return errors.As(err, &exit) && words.MatchString(exit.stderr)
}

// inherited lists the prefixes of the git environment variables that are passed on, which configure how to reach a server.
// Other variables could point git at another repository.
var inherited = []string{"GIT_SSH", "GIT_SSL_", "GIT_PROXY_", "GIT_CONFIG_GLOBAL=", "GIT_CONFIG_SYSTEM=", "GIT_CONFIG_NOSYSTEM=", "GIT_EXEC_PATH="}

func (c command) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "GIT_") && !slices.ContainsFunc(inherited, func(prefix string) bool { return strings.HasPrefix(v, prefix) })
	})
	env = append(env, "LC_ALL=C", "GIT_TERMINAL_PROMPT=0", "SSH_ASKPASS=false", "SSH_ASKPASS_REQUIRE=force", "GIT_NO_REPLACE_OBJECTS=1")
	if c.dir != "" {
		env = append(env, "GIT_DIR="+c.dir)
	}
	settings := [][2]string{
		{"core.hooksPath", os.DevNull}, {"maintenance.auto", "false"}, {"gc.autoDetach", "false"}, {"pack.threads", "1"},
		{"http.lowSpeedLimit", "100"}, {"http.lowSpeedTime", "120"}, {"log.showSignature", "false"},
	}
	if c.remote.Authorization != "" { // Disable redirects, because git would send the credential to wherever they lead.
		settings = append(settings, [2]string{"http.extraHeader", "Authorization: " + c.remote.Authorization}, [2]string{"http.followRedirects", "false"})
	}
	for i, s := range settings {
		env = append(env, fmt.Sprintf("GIT_CONFIG_KEY_%d=%s", i, s[0]), fmt.Sprintf("GIT_CONFIG_VALUE_%d=%s", i, s[1]))
	}
	return append(append(env, fmt.Sprintf("GIT_CONFIG_COUNT=%d", len(settings))), c.env...)
}

// stream runs the command and passes its output to read(). If read fails, git is killed.
func (c command) stream(ctx context.Context, read func(io.Reader) error) error {
	running, kill := context.WithCancel(ctx)
	defer kill()
	cmd := exec.CommandContext(running, "git", c.args...)
	stderr := &head{}
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr = "/", c.environment(), c.stdin, stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Kill the whole process group, so that git's helper processes die too.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return &exitError{verb: c.args[0], cause: err}
	}
	_ = syscall.Setpriority(syscall.PRIO_PGRP, cmd.Process.Pid, niceness) // The error is ignored, because git may have exited already.
	defer context.AfterFunc(ctx, func() { out.Close() })()
	readErr := read(out)
	if readErr != nil {
		kill()
	}
	ended := tasks.Async(cmd.Wait) // Wait in a goroutine, so that a process that is stuck in the kernel can be abandoned.
	select {
	case err = <-ended:
	case <-ctx.Done():
		select {
		case err = <-ended:
		case <-time.After(killWait):
			err = ctx.Err()
		}
	}
	switch {
	case ctx.Err() != nil && (err != nil || readErr != nil):
		return &exitError{verb: c.args[0], cause: context.Cause(ctx)}
	case err != nil && (readErr == nil || exitStatus(err) > 0):
		return &exitError{verb: c.args[0], stderr: userinput.HidePasswords(strings.Join(strings.Fields(stderr.String()), " ")), cause: err}
	}
	return readErr
}

var errTooMuch = errors.New("git's output exceeds the size limit")

// output runs the command and returns what it printed.
func (c command) output(ctx context.Context) (text []byte, err error) {
	err = c.stream(ctx, func(r io.Reader) (err error) {
		if text, err = io.ReadAll(io.LimitReader(r, maxOutput+1)); len(text) > maxOutput {
			return errTooMuch
		}
		return err
	})
	return text, err
}

// head keeps the beginning of what is written to it.
type head struct{ text bytes.Buffer }

func (h *head) Write(p []byte) (int, error) {
	h.text.Write(p[:min(len(p), maxStderr-h.text.Len())])
	return len(p), nil
}

func (h *head) String() string { return h.text.String() }
